package warnings

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
)

// Unusable returns the apps that have a listener, each with the reason why its rows let no client use it, or
// with the zero Warning. The app of a default listener for several apps is "".
func Unusable(snap *mesh.Snapshot, d DefaultListener, now time.Time) map[string]api.Warning {
	used := snap.Backends.Where(inUse)
	all, denials := map[string]api.Warning{}, meshwide.NewDenials(snap.ClientRules, now)
	for app, e := range d.entrances(snap, used) {
		first, served := e.Serving(used.HasApp)
		rule := denials.Of(app)
		if app == "" {
			rule = denials.AtDefault(snap, d.App)
		}
		switch {
		case rule != nil && !e.IsLogin:
			w := deniedWarning(app, e.place, rule)
			if app == "" && rule.App != "" && ShutOuts(snap, d, now) != nil { // without the rule, its own app would be open
				w.Command = listenCommand(rule.App)
			}
			all[app] = w
		case served || e.Apps == nil:
			all[app] = api.Warning{}
		case first.Cause != "" && e.Site.HTTP != "" && dispatch.Maintenance(snap, e.Site, e.Target) != nil:
			all[app] = api.Warning{} // its clients get the page for maintenance
		case first.Cause != "":
			all[app] = api.Warning{Help: "no-backend", Command: "edgeproxy service show " + shellescape.Quote(e.Site.App),
				Text: fmt.Sprintf("clients of %s are not served: %s", e.Way, first.Block)}
		case snap.WhyUnresolved(e.Regular()[0]) != "":
			all[app] = api.Warning{Help: "no-backend", Command: "edgeproxy backend list", Text: fmt.Sprintf(
				"app %q has no backend whose host name has an address, so clients of %s are not served", e.Regular()[0], e.place)}
		default:
			all[app] = api.Warning{Help: "no-backend", Text: fmt.Sprintf("app %q has no backend in use, so clients of %s are not served; "+
				"add or enable a backend, or check the app's name", e.Regular()[0], e.place)}
		}
	}
	return all
}

// entrance is a listener or a route that leads to an app.
type entrance struct {
	place        string
	dispatch.Way // the zero value if its clients need no backend of that app
}

// entrances returns an entrance for each app that has one. A listener comes before a route, and that before a login.
func (d DefaultListener) entrances(snap *mesh.Snapshot, used mesh.Backends) map[string]entrance {
	all := maps.Clone(serviceEntrances.Of(snap))
	if d.App == "" || d.App == dispatch.AllApps {
		for app := range used.Apps() {
			if d.Serves(snap, app) {
				all[""] = entrance{place: "the default listener"}
				break
			}
		}
	} else if d.Addr != "" && snap.Backends.Len() > 0 && snap.Closed[d.App] == "" { // status has a line for a mesh without backends
		if own := snap.Service(d.App); len(own.Listen) == 0 {
			addListener(all, snap, &own, "the default listener (EDGEPROXY_APP)")
		}
	}
	return all
}

var serviceEntrances = mesh.NewDerived(func(snap *mesh.Snapshot) map[string]entrance {
	all := map[string]entrance{}
	for i := range snap.Services {
		s := &snap.Services[i]
		if snap.Closed[s.App] != "" {
			continue
		}
		if len(s.Listen) > 0 {
			addListener(all, snap, s, Names(s.Listen))
		}
		for _, w := range dispatch.Needed(snap, s) {
			app := w.Route.Target()
			isBetter := all[app].Apps == nil || all[app].IsLogin
			if app != "" && isBetter {
				all[app] = entrance{w.String(), w}
			}
		}
	}
	return all
})

// addListener adds the entrance of a service's listener. If its routes take all requests, it replaces no other entrance.
func addListener(all map[string]entrance, snap *mesh.Snapshot, s *mesh.Service, place string) {
	e := entrance{place: place}
	if s.Routes.UsesOwnApp(s.App, s.SNI) {
		e.Way = dispatch.To(snap, s, "")
	}
	if e.Apps != nil || all[s.App].Apps == nil {
		all[s.App] = e
	}
}

func deniedWarning(app, place string, rule *mesh.ClientRule) api.Warning {
	command := "edgeproxy client forget " + rule.Clients.String()
	if rule.App != "" {
		command += " --app " + shellescape.Quote(rule.App)
	}
	if app != "" {
		place = "app " + app
	}
	return api.Warning{Help: "all-clients-denied", Text: fmt.Sprintf("every client of %s is denied, and no rule allows any: %s", place, meshwide.RuleText(rule)), Command: command}
}

// unusable returns a function that finds the warnings of Unusable with this ID.
func unusable(id string) func(*view) []api.Warning {
	return func(v *view) (all []api.Warning) {
		for app, w := range v.unusable() {
			if w.Help == id {
				w.App, w.Subject = app, cmp.Or(app, "default listener")
				all = append(all, w)
			}
		}
		return all
	}
}

// Openings warns of apps that deny all clients, and that a rule for every app opens to some.
func Openings(snap *mesh.Snapshot, now time.Time) (all []api.Warning) {
	for _, o := range meshwide.Openings(snap.ClientRules, now) {
		var clients []string
		for _, c := range o.Clients {
			clients = append(clients, c.String())
		}
		all = append(all, api.Warning{App: o.App, Text: fmt.Sprintf("app %s denies all clients, but a rule without --app opens it to %s; "+
			"give that rule the app that it is meant for, or close it again: edgeproxy client deny %s --app %s", o.App, Names(clients), clients[0], shellescape.Quote(o.App))})
	}
	return all
}
