package warnings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/guards"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
)

// DefaultListener is the default listener of a POP.
type DefaultListener struct {
	Addr string // "" if the POP has none
	App  string // the setting app: "" for the apps without a listener of their own, one app, or listeners.AllApps
}

// Serves reports whether the listener serves an app.
func (d DefaultListener) Serves(snap *mesh.Snapshot, app string) bool {
	return d.Addr != "" && dispatch.AtDefault(snap, d.App, app)
}

// Omits reports whether the listener would serve an app after "service set --default".
func (d DefaultListener) Omits(snap *mesh.Snapshot, app string) bool {
	return d.Addr != "" && d.App == "" && dispatch.NeedsDefault(snap, app)
}

// Apps returns the apps with backends that the listener serves, sorted. A service counts if it sends clients to such an app.
func (d DefaultListener) Apps(snap *mesh.Snapshot) []string {
	if d.Addr == "" {
		return nil
	}
	return dispatch.AppsAtDefault(snap, d.App, snap.Backends.Where(mesh.Existing).Apps())
}

// waitingApp returns an app with backends that lacks only --default. It returns "" if any listener has an app.
func (d DefaultListener) waitingApp(snap *mesh.Snapshot) string {
	if slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return len(s.Listen) > 0 }) {
		return ""
	}
	if app := dispatch.AwaitsDefault(snap); app != "" && d.Omits(snap, app) && len(d.Apps(snap)) == 0 {
		return app
	}
	return ""
}

// Reach returns a sentence that says where clients reach an app.
func (d DefaultListener) Reach(snap *mesh.Snapshot, app string) string {
	subject := "app " + app
	if app == "" {
		subject = "a backend without an app"
	}
	if why := snap.Closed[app]; why != "" {
		return fmt.Sprintf("no listener serves %s: %s", subject, why)
	}
	var places []string
	addrs := slices.Clone(snap.Service(app).Listen)
	if s := snap.Service(app); len(s.Listen) > 0 {
		place := Names(s.Listen) + " of any POP"
		if len(s.SNI) > 0 && !slices.Contains(s.SNI, "*") {
			place += " and asks for " + Names(s.SNI)
		}
		places = append(places, place)
	}
	if d.Serves(snap, app) {
		places, addrs = append(places, "the default listener of a POP ("+d.Addr+" here)"), append(addrs, d.Addr)
	}
	switch {
	case len(places) == 0 && app == "":
		return "no listener of this POP serves " + subject + "; set its app with --app"
	case len(places) == 0 && snap.Service(app).ReplayFrom != "":
		return fmt.Sprintf("%s gets the requests that %s sends it by Fly-Replay", subject, snap.Service(app).ReplayFrom)
	case len(places) == 0 && snap.NamedBy[app] != "":
		return fmt.Sprintf("%s gets only the clients that the service %s sends it", subject, snap.NamedBy[app])
	case len(places) == 0 && (snap.Service(app).Routed || len(dispatch.RoutedFrom(snap, app)) > 0):
		return subject + " gets only the requests that routes send it"
	case len(places) == 0 && d.Omits(snap, app):
		return fmt.Sprintf("no listener of this POP serves %s; to publish it: %s, or --default for the default listener (%s)", subject, listenCommand(app), d.Addr)
	case len(places) == 0:
		return fmt.Sprintf("no listener of this POP serves %s; to publish it: %s", subject, listenCommand(app))
	}
	clients := "only to a client on a POP's own machine that connects"
	if slices.ContainsFunc(addrs, func(addr string) bool { return !mesh.IsLoopbackListener(addr) }) {
		clients = "to every client that connects"
	}
	sentence := subject + " is open " + clients + " to " + strings.Join(places, ", or to ")
	if slices.ContainsFunc(snap.ClientRules, func(r mesh.ClientRule) bool { return !r.Allow && (r.App == "" || r.App == app) }) {
		sentence += ", unless a client rule denies it"
	} else if s := snap.Service(app); s.Maintenance {
		sentence += ", but is in maintenance"
	} else if slices.ContainsFunc(s.Routes, closesPath) {
		sentence += ", unless a route denies it"
	}
	return sentence
}

// closedApps warns of apps that are closed by mistake.
func closedApps(v *view) (all []api.Warning) {
	for app := range v.snap.Closed {
		if !v.snap.Service(app).Private {
			all = append(all, api.Warning{App: app, Text: v.Listener.Reach(v.snap, app)})
		}
	}
	return all
}

// appsMixed warns of several apps at the default listener. If the operator has chosen its apps, it warns only of a client
// rule that shuts out another app's clients.
func appsMixed(v *view) []api.Warning {
	shutOut := ShutOuts(v.snap, v.Listener, v.MeshTime)
	if v.Listener.App != "" {
		return shutOut
	}
	mixed := v.atDefault.get(v.Listener, v.snap)
	if len(mixed) < 2 {
		return nil
	}
	w := MixWarning(mixed, "")
	if shutOut != nil {
		w.Text += "; " + shutOut[0].Text
	}
	return []api.Warning{w}
}

// publicDatabases names the apps that an earlier release, an agent or SQL has put at the default listener, and that
// probably trust its clients. A service shows that an operator has decided about the app.
func publicDatabases(v *view) (all []api.Warning) {
	for _, s := range guards.OpenWithoutService(v.snap, guards.POP{Listen: v.Listener.Addr, App: v.Listener.App, Now: v.MeshTime}) {
		b := s.Backend
		w := api.Warning{App: b.App, Text: fmt.Sprintf("every client of the default listener (%s) reaches the backend %s and looks local to it, "+
			"and %s (port %d) may ask local clients for no password", v.Listener.Addr, cmp.Or(b.Row, b.ID), s.Kind, b.Addr.Port())}
		if app := shellescape.Quote(b.App); b.App != "" {
			w.Text = b.App + ": " + w.Text + `; make the app private, or run "edgeproxy service add ` + app + `" if it is meant to be public`
			w.Command = "edgeproxy service set " + app + " --private"
		}
		all = append(all, w)
	}
	return all
}

// ShutOuts warns if one app's rule for all clients shuts out those of another app. It names only the first such rule.
func ShutOuts(snap *mesh.Snapshot, d DefaultListener, now time.Time) []api.Warning {
	all := guards.ShutOuts(snap, guards.POP{Listen: d.Addr, App: d.App, Now: now})
	if len(all) == 0 {
		return nil
	}
	return []api.Warning{{Subject: "default listener", Command: "edgeproxy client rules",
		Text: fmt.Sprintf("the default listener also refuses clients of app %q by the rule %s", all[0].Other, meshwide.RuleText(all[0].Rule))}}
}

// listenerApps keeps the result of DefaultListener.Apps, which reads all apps. It is safe for concurrent use.
type listenerApps struct {
	mu       sync.Mutex
	listener DefaultListener
	snap     *mesh.Snapshot
	existing mesh.Backends // of snap
	apps     []string
}

func (l *listenerApps) get(d DefaultListener, snap *mesh.Snapshot) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	existing := snap.Backends.Where(mesh.Existing)
	if d != l.listener || !snap.SharesServices(l.snap) || !haveSameApps(existing, l.existing) {
		l.apps = d.Apps(snap)
	}
	l.listener, l.snap, l.existing = d, snap, existing
	return l.apps
}

func haveSameApps(a, b mesh.Backends) bool {
	for app := range a.AppsSince(b) {
		if a.HasApp(app) != b.HasApp(app) {
			return false
		}
	}
	return true
}

// MixWarning returns the warning about two or more apps at the default listener. Its command moves the app that
// was changed, if that is one of them.
func MixWarning(mixed []string, changed string) api.Warning {
	if changed == "" || !slices.Contains(mixed, changed) {
		changed = mixed[len(mixed)-1]
	}
	names := slices.Clone(mixed)
	names[0] = cmp.Or(names[0], "(no app)")
	return api.Warning{
		Subject: "default listener",
		Text:    "the default listener mixes the apps " + Names(names) + ", so a client of one can get a backend of another; give all apps but one their own listener, or make them --private",
		Command: listenCommand(changed),
	}
}

func listenCommand(app string) string {
	return "edgeproxy service set " + shellescape.Quote(app) + " --listen :PORT"
}
