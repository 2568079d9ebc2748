package warnings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/text/shellword"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/traffic/clientrules"
	"github.com/edgeproxy/edgeproxy/node/internal/traffic/listeners"
)

// Unusable returns the apps that have a listener, each with the reason why its rows let no client use it, or
// with the zero Warning. The app of a default listener for several apps is "".
func Unusable(snap *mesh.Snapshot, d DefaultListener, now time.Time) map[string]api.Warning {
	inUse := map[string]bool{}
	for i := range snap.Backends {
		if b := &snap.Backends[i]; b.Healthy && !b.Deleted && !b.Draining {
			inUse[b.App] = true
		}
	}
	all, denials := map[string]api.Warning{}, clientrules.NewDenials(snap.ClientRules, now)
	for app, place := range d.listened(snap, inUse) {
		if rule := denials.Of(app); rule != nil {
			all[app] = deniedWarning(app, place, rule)
		} else if why := snap.Closed[app]; why != "" {
			all[app] = api.Warning{Help: "no-backend", Text: fmt.Sprintf("clients of %s are not served: %s; the target of a route does not need --private", place, why)}
		} else if s := snap.Service(app); app != "" && !slices.ContainsFunc(s.ServingApps(), func(a string) bool { return inUse[a] }) && s.Routes.UsesOwnApp(app, s.SNI) {
			all[app] = api.Warning{Help: "no-backend", Text: fmt.Sprintf("app %q has no backend in use, so clients of %s are not served; add or enable a backend, or check the app's name", s.ServingApps()[0], place)}
		} else {
			all[app] = api.Warning{}
		}
	}
	return all
}

// listened returns the apps that have a listener, with a description of it.
func (d DefaultListener) listened(snap *mesh.Snapshot, inUse map[string]bool) map[string]string {
	places := map[string]string{}
	if d.App == "" || d.App == listeners.AllApps {
		if slices.ContainsFunc(slices.Collect(maps.Keys(inUse)), func(app string) bool { return d.Serves(snap, app) }) {
			places[""] = "the default listener"
		}
	} else if d.Addr != "" && len(snap.Backends) > 0 && snap.Closed[d.App] == "" { // status has a line for a mesh without backends
		places[d.App] = "the default listener (EDGEPROXY_APP)"
	}
	for _, s := range snap.Services {
		if len(s.Listen) > 0 && snap.Closed[s.App] == "" {
			places[s.App] = Names(s.Listen)
		}
		for _, r := range s.Routes {
			if app := r.Target(); app != "" && places[app] == "" && snap.Closed[s.App] == "" {
				places[app] = fmt.Sprintf("the route %s of %s", r.Place, s.App)
			}
		}
	}
	return places
}

func deniedWarning(app, place string, rule *mesh.ClientRule) api.Warning {
	command := "edgeproxy client forget " + rule.Clients.String()
	if rule.App != "" {
		command += " --app " + shellword.Quote(rule.App)
	}
	if app != "" {
		place = "app " + app
	}
	return api.Warning{Help: "all-clients-denied", Text: fmt.Sprintf("every client of %s is denied, and no rule allows any: %s", place, clientrules.Text(rule)), Command: command}
}

// unusable returns a function that finds the warnings of Unusable with this ID.
func unusable(id string) func(*view) []api.Warning {
	return func(v *view) (all []api.Warning) {
		for app, w := range Unusable(v.snap, v.Listener, v.MeshTime) {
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
	for _, o := range clientrules.Openings(snap.ClientRules, now) {
		var clients []string
		for _, c := range o.Clients {
			clients = append(clients, c.String())
		}
		all = append(all, api.Warning{App: o.App, Text: fmt.Sprintf("app %s denies all clients, but a rule without --app opens it to %s; "+
			"give that rule the app that it is meant for, or close it again: edgeproxy client deny %s --app %s", o.App, Names(clients), clients[0], shellword.Quote(o.App))})
	}
	return all
}
