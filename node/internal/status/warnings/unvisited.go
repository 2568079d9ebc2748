package warnings

import (
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A web site or a route without a backend is only a risk while no POP has served a visitor there. Each POP knows only
// its own visitors, so it reports the apps without a backend whose visitors it has served.
const (
	visitedTopic = "visited"
	maxVisited   = 32 // apps in a report; a full report stands for all apps
)

// noBackend returns the warnings of Unusable about apps without a backend. It also updates this POP's report.
func noBackend(v *view) []api.Warning {
	all := unusable("no-backend")(v)
	for i := range all {
		w := &all[i]
		if !v.unvisited()[w.App] {
			continue
		}
		w.Severity, w.Text = risk, w.Text+"; no visitor has been served there yet"
		if s := v.snap.Service(w.App); hasOnlyWildcards(s) {
			w.Command = "edgeproxy route set " + shellescape.Quote(w.App) + " / --status 404  # if the service only holds a certificate"
		}
	}
	v.Router.SetNotes(visitedTopic, v.visited())
	return all
}

func hasOnlyWildcards(s mesh.Service) bool {
	return len(s.SNI) > 0 && !slices.ContainsFunc(s.SNI, func(name string) bool { return !strings.HasPrefix(name, "*.") })
}

// lacksBackends reports whether an app has the warning no-backend, and not even a backend that is drained or disabled.
func (v *view) lacksBackends(app string) bool {
	hasBackend := func(app string) bool {
		return mesh.Any(v.snap.OfApp(app), func(b *mesh.Backend) bool { return !b.Deleted })
	}
	return v.unusable()[app].Help == "no-backend" && !slices.ContainsFunc(dispatch.Own(v.snap, app).Regular(), hasBackend)
}

// findVisited returns a note for each app without a backend to which this POP may have sent clients.
func findVisited(v *view) (notes []reports.Note) {
	for app := range v.unusable() {
		if v.lacksBackends(app) && v.mayHaveServed(app) {
			notes = append(notes, reports.Note{App: app})
		}
	}
	slices.SortFunc(notes, func(a, b reports.Note) int { return strings.Compare(a.App, b.App) })
	return notes[:min(len(notes), maxVisited)]
}

// findUnvisited returns the apps without a backend for which all POPs confirm that they have served no visitor.
func findUnvisited(v *view) map[string]bool {
	areAllAlive := len(v.pops.Alive) == len(v.pops.Names())
	if !areAllAlive || len(v.pops.Below(protocol.VisitedApps)) > 0 {
		return nil
	}
	apps := map[string]bool{}
	for app := range v.unusable() {
		if v.lacksBackends(app) {
			apps[app] = true
		}
	}
	byPOP := [][]reports.Note{v.visited()}
	for _, report := range v.Router.Reported(v.now) {
		byPOP = append(byPOP, report.Notes[visitedTopic])
	}
	for _, notes := range byPOP {
		if len(notes) >= maxVisited {
			return nil
		}
		for _, n := range notes {
			delete(apps, n.App)
		}
	}
	return apps
}

// mayHaveServed reports whether this POP has served a visitor at a site or a path that leads to an app. It also returns
// true if the app can have clients without HTTP, because the POP keeps no record of those.
func (v *view) mayHaveServed(app string) bool {
	if app == "" || v.Listener.Serves(v.snap, app) {
		return true
	}
	for _, name := range append([]string{app}, dispatch.Senders(v.snap, app)...) {
		site := v.snap.Service(name)
		if hasEntrance := len(site.Listen) > 0 || v.Listener.Serves(v.snap, name); !hasEntrance {
			continue
		}
		isVisited := func(w dispatch.Way) bool { return w.Names(app) && v.Outcomes.HasServedBelow(name, w.Route.Path) }
		if site.HTTP == "" || slices.ContainsFunc(dispatch.Needed(v.snap, &site), isVisited) {
			return true
		}
	}
	return false
}

// failsOnlyUnvisited reports whether each way of a service has a serving backend, or has had no visitor.
func (v *view) failsOnlyUnvisited(app string) bool {
	serves := func(app string) bool { return mesh.Any(v.snap.OfApp(app), v.canServe) }
	failsVisitors := func(w dispatch.Way) bool {
		return !v.unvisited()[w.Target.App] && !slices.ContainsFunc(w.Regular(), serves)
	}
	return !slices.ContainsFunc(dispatch.Needed(v.snap, new(v.snap.Service(app))), failsVisitors)
}
