package warnings

import (
	"slices"
	"strings"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A web site or a route without a backend is only a risk while no POP has had a visitor there. Each POP knows only
// its own visitors, so it reports the apps without a backend whose visitors it has seen.
const (
	visitedTopic = "visited"
	maxVisited   = 32                        // apps in a report; a full report stands for all apps
	visitedDelay = maxPause + 2*pollInterval // until the reports of the other POPs have an app that has lost its backends
)

// emptyApps has what earlier views have learned about the apps without a backend. It is safe for concurrent use.
type emptyApps struct {
	mu   sync.Mutex
	snap *mesh.Snapshot // of the last view; nil before the first
	all  map[string]emptyApp
}

type emptyApp struct {
	emptiedAt time.Time // when it lost its last backend; zero if this POP has seen none
	isVisited bool      // stays true while the POP that has reported it is silent
}

// noBackend returns the warnings of Unusable about apps without a backend. It also updates this POP's report.
func noBackend(v *view) []api.Warning {
	all, unvisited := unusable("no-backend")(v), v.unvisited() // also without a warning, so that emptyApps sees each snapshot
	for i := range all {
		w := &all[i]
		if !unvisited[w.App] {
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
	return v.unusable()[app].Help == "no-backend" && !hasBackends(v.snap, app)
}

func hasBackends(snap *mesh.Snapshot, service string) bool {
	return mesh.Any(snap.OfApp(dispatch.Own(snap, service).Regular()...), func(b *mesh.Backend) bool { return !b.Deleted })
}

// findVisited returns a note for each app without a backend to which this POP may have sent clients.
func findVisited(v *view) (notes []reports.Note) {
	for app := range v.unusable() {
		if v.lacksBackends(app) && v.mayHaveVisitors(app) {
			notes = append(notes, reports.Note{App: app})
		}
	}
	slices.SortFunc(notes, func(a, b reports.Note) int { return strings.Compare(a.App, b.App) })
	return notes[:min(len(notes), maxVisited)]
}

// findUnvisited returns the apps without a backend of which no POP has reported a visitor, or may be about to.
func (e *emptyApps) findUnvisited(v *view) map[string]bool {
	reported, areReportsComplete := map[string]bool{}, len(v.pops.Below(protocol.VisitedApps)) == 0
	for _, notes := range append(v.Router.PeerNotes(visitedTopic, v.now), v.visited()) {
		areReportsComplete = areReportsComplete && len(notes) < maxVisited
		for _, n := range notes {
			reported[n.App] = true
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	all, unvisited := map[string]emptyApp{}, map[string]bool{}
	for app := range v.unusable() {
		if !v.lacksBackends(app) {
			continue
		}
		a := e.all[app]
		a.isVisited = a.isVisited || reported[app]
		if e.snap != nil && hasBackends(e.snap, app) {
			a.emptiedAt = v.now
		}
		awaitsReports := len(v.pops.Alive) > 0 && v.now.Sub(a.emptiedAt) < visitedDelay
		all[app], unvisited[app] = a, areReportsComplete && !awaitsReports && !a.isVisited
	}
	e.snap, e.all = v.snap, all
	return unvisited
}

// mayHaveVisitors reports whether this POP has served a visitor at a site or a path that leads to an app, or has had no
// backend for one. It also returns true for a login server, and if the app can have clients without HTTP, because
// the POP keeps no record of those.
func (v *view) mayHaveVisitors(app string) bool {
	if app == "" || v.Listener.Serves(v.snap, app) || dispatch.LoginSites(v.snap, app) != nil {
		return true
	}
	return slices.ContainsFunc(v.waysTo(app), func(w dispatch.Way) bool {
		hasFailed := slices.Contains(v.Outcomes.Findings().Sites[w.Site.App].NoBackendFor, w.Target.App)
		return w.Site.HTTP == "" || hasFailed || v.Outcomes.HasServedBelow(w.Site.App, w.Route.Path)
	})
}

// failsOnlyUnvisited reports whether each way of a service has a serving backend, or has had no visitor.
func (v *view) failsOnlyUnvisited(app string) bool {
	failsVisitors := func(w dispatch.Way) bool {
		first, isServed := w.Serving(v.hasServingBackend)
		fails := !isServed || first.IsFallback
		return fails && !v.unvisited()[w.Target.App]
	}
	return !slices.ContainsFunc(dispatch.Needed(v.snap, new(v.snap.Service(app))), failsVisitors)
}
