package effects

import (
	"iter"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

// state is the mesh on one side of a change. It reads an app's backends only when it is asked about that app.
type state struct {
	*mesh.Snapshot
	change  Change
	pop     POP
	denials meshwide.Denials

	atDefault func() []string // the apps that the default listener serves, sorted
	splits    func() []string // those of its services that have --to or --fallback, even without backends

	counted      map[string]backendCounts
	emptyRegions map[geo.Region]bool
}

type appState struct {
	appOutline
	backendCounts
}

// appOutline is the part of an app's state that needs no pass over its backends.
type appOutline struct {
	exists                bool // it has a backend or a service
	hasService, atDefault bool
	ignoresSplit          bool // the default listener serves the app without its --to and --fallback
}

type backendCounts struct {
	backends, usable   int
	standbys           int    // usable backends for which Change.isStandby is true
	hasLoopbackBackend bool   // one without a PROXY header
	unlimited          string // the first backend that needs a hard limit
}

func newState(snap *mesh.Snapshot, change Change, pop POP) *state {
	s := &state{Snapshot: snap, change: change, pop: pop, counted: map[string]backendCounts{}, emptyRegions: map[geo.Region]bool{}}
	s.denials = meshwide.NewDenials(snap.ClientRules, pop.Now)
	s.splits = sync.OnceValue(s.findSplits)
	s.atDefault = sync.OnceValue(func() []string {
		return slices.DeleteFunc(s.names(), func(name string) bool { return !s.isAtDefault(name) })
	})
	return s
}

// app returns the state of an app. It is the zero value if the app has neither a backend nor a service.
func (s *state) app(name string) appState { return appState{s.outline(name), s.backendsOf(name)} }

func (s *state) outline(name string) appOutline {
	app := appOutline{hasService: s.hasService(name)}
	app.exists = app.hasService || s.hasBackends(name)
	app.atDefault = app.exists && s.isAtDefault(name)
	if v := s.Service(name); s.splitsAtDefault(&v) { // the default listener follows a split only for its only app
		app.ignoresSplit = len(s.splits()) > 1 || len(s.atDefault()) > 1
	}
	return app
}

func (s *state) hasService(app string) bool {
	service, ok := s.BackendService(app)
	return ok && service.App == app
}

// names returns all apps with a backend or a service, sorted.
func (s *state) names() []string {
	names := slices.AppendSeq(slices.Collect(s.Apps(mesh.Existing)), s.change.Before.Apps(mesh.Registered))
	for i := range s.Services {
		names = append(names, s.Services[i].App)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !s.hasService(name) && !s.hasBackends(name) })
}

func (s *state) hasBackends(app string) bool {
	return mesh.Any(s.rowsOf(app), func(*mesh.Backend) bool { return true })
}

func (s *state) isAtDefault(name string) bool {
	hasBackends := s.hasBackends(name) || slices.ContainsFunc(s.Service(name).ServingApps(), s.hasBackends)
	return (hasBackends || name != "" && s.pop.Listener.App == name) && s.pop.Listener.Serves(s.Snapshot, name)
}

func (s *state) splitsAtDefault(v *mesh.Service) bool {
	return (v.SendTo != nil || v.Fallback != "") && s.pop.Listener.Serves(s.Snapshot, v.App)
}

func (s *state) findSplits() (apps []string) {
	for i := range s.Services {
		if v := &s.Services[i]; s.splitsAtDefault(v) {
			apps = append(apps, v.App)
		}
	}
	return apps
}

// rowsOf yields the backends of an app that are not deleted. Those that count as unchanged are as they were before.
func (s *state) rowsOf(app string) iter.Seq[*mesh.Backend] {
	return func(yield func(*mesh.Backend) bool) {
		for b := range mesh.CollapsedBackends(s.OfApp(app)) {
			if !b.Deleted && !s.change.isAgents(b) && !yield(b) {
				return
			}
		}
		for b := range s.change.Before.OfApp(app) {
			if !b.Deleted && s.change.isAgents(b) && !yield(b) {
				return
			}
		}
	}
}

func (s *state) backendsOf(app string) backendCounts {
	counts, isCounted := s.counted[app]
	if isCounted {
		return counts
	}
	for b := range s.rowsOf(app) {
		counts.backends++
		if counts.unlimited == "" && warnings.NeedsLimit(b) {
			counts.unlimited = b.ID
		}
		counts.hasLoopbackBackend = counts.hasLoopbackBackend || seesOnlyLoopback(b)
		works := b.Routable() && !s.pop.IsDown(b)
		if !s.pop.lacks(b.At) && (works || b.MayWake()) {
			counts.usable++
			if s.change.isStandby(b, s.pop) {
				counts.standbys++
			}
		}
	}
	s.counted[app] = counts
	return counts
}

func (s *state) count(apps ...string) (all, usable int) {
	for _, app := range apps {
		counts := s.backendsOf(app)
		all, usable = all+counts.backends, usable+counts.usable
	}
	return all, usable
}

// stranded returns the backends of some apps that are behind a POP that the mesh lacks, each with that POP.
func (s *state) stranded(apps iter.Seq[string]) map[string]string {
	pops := map[string]string{}
	for app := range apps {
		for b := range s.rowsOf(app) {
			if s.pop.lacks(b.At) {
				pops[b.ID] = b.At
			}
		}
	}
	return pops
}

// appsBehind returns the targets and apps on the ways of an app's service, also those that are blocked.
func (s *state) appsBehind(app string) (apps []string) {
	for _, way := range dispatch.Needed(s.Snapshot, new(s.Service(app))) {
		apps = append(apps, way.Target.App)
		for _, end := range way.Apps {
			apps = append(apps, end.Name)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(apps)))
}
