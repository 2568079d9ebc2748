package admin

import (
	"cmp"
	"sort"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// StateSource implements tables.States.
type StateSource struct {
	Router *route.Router
	Faults func() []mesh.Fault // as in Config
}

// BackendStates returns the backends that are not up and all replicas, by ID.
func (s StateSource) BackendStates(now time.Time) map[string]mesh.BackendState {
	states, all := s.at(now), map[string]mesh.BackendState{}
	add := func(b *mesh.Backend) {
		if state := states.of(b); state.Name != mesh.BackendUp || b.Row != "" {
			state.Row = b.Row
			all[b.ID] = state
		}
	}
	for b := range states.snap.Backends.Where(mayBeListed).All() {
		add(b)
	}
	for id := range states.router.Exclusions(now) {
		if b, ok := states.snap.Backend(id); ok {
			add(b)
		}
	}
	for i := range states.snap.Left {
		add(&states.snap.Left[i])
	}
	return all
}

// mayBeListed selects the backends that BackendStates may return although Router.Exclusions lacks them.
var mayBeListed = mesh.NewCondition(func(b *mesh.Backend) bool { return !b.Routable() || b.Row != "" || b.Files != "" })

// states decides the states of the backends of one snapshot.
type states struct {
	router *route.Router
	snap   *mesh.Snapshot
	now    time.Time
	faults func() []mesh.Fault // collects them once, for the first directory; nil if no POP runs
}

func (a *Admin) statesAt(now time.Time) states { return StateSource{a.router, a.cfg.Faults}.at(now) }

func (s StateSource) at(now time.Time) states {
	all := states{router: s.Router, snap: s.Router.Snapshot(), now: now}
	if s.Faults != nil {
		all.faults = sync.OnceValue(s.Faults)
	}
	return all
}

// of returns the state of a backend, for the API and for SQL.
func (s states) of(b *mesh.Backend) mesh.BackendState {
	name := s.name(b)
	health := name
	if name == route.Draining || name == route.Deleted { // these say nothing about health, and hide the names that do
		inUse := *b
		inUse.Draining, inUse.Deleted = false, false
		health = s.name(&inUse)
	}
	return mesh.BackendState{Name: cmp.Or(string(name), mesh.BackendUp), Healthy: isHealthy(health)}
}

// name returns the router's exclusion, unless the backend's address or directory cannot be used.
func (s states) name(b *mesh.Backend) route.Exclusion {
	// Snapshot.LeftOut would also search all problems.
	_, isLeftOut := sort.Find(len(s.snap.Left), func(i int) int { return cmp.Compare(b.ID, s.snap.Left[i].ID) })
	switch {
	case !b.Routable(): // the row itself says that the backend must not be used
	case isLeftOut && !b.Addr.IsValid():
		return mesh.BackendUnresolved
	case isLeftOut:
		return route.Loop
	case s.filesFault(b) != "":
		return route.Down // its port is closed, whatever the checks have seen so far
	}
	_, _, name := s.router.Load(b, s.now)
	return name
}

// filesFault returns why the directory of a backend in use is not served, or "".
func (s states) filesFault(b *mesh.Backend) string {
	if b.Files == "" || !b.Routable() || s.faults == nil {
		return ""
	}
	return files.FaultOf(b, s.snap.Self.Node, s.faults())
}

func isHealthy(name route.Exclusion) bool {
	switch name {
	case route.Included, route.Full, route.Unchecked, route.Ambiguous, route.PossibleLoop, route.Asleep, route.Starting:
		return true
	}
	return false
}
