package lab

import (
	"maps"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/geo"
)

// regionState is the expected state of a region: whether it must serve clients.
type regionState int

const (
	notServing regionState = iota // no client may go there: all its backends are dead or drained
	changing                      // not all POPs know the current state yet
	serving                       // it must serve its clients
)

// snapshot has the state of all regions at one moment. It is immutable.
type snapshot map[geo.Region]regionState

// stateHistory records the changes that the lab has made to its backends. They determine which
// region must serve a client, whatever the POPs report. There is a new snapshot for each change.
type stateHistory struct {
	mu        sync.Mutex
	backends  map[string]*backendState
	snapshots []snapshot
}

type backendState struct {
	region     geo.Region
	dead       bool
	draining   bool
	propagated bool // every POP knows this state
}

// change changes the state of some backends. Until markPropagated is called, POPs may still see the
// old state.
func (h *stateHistory) change(ids []string, do func(*backendState)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		do(h.backends[id])
		h.backends[id].propagated = false
	}
	h.recordLocked()
}

// markPropagated records that every POP knows the current state of these backends.
func (h *stateHistory) markPropagated(ids []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		h.backends[id].propagated = true
	}
	h.recordLocked()
}

// add adds a new backend that no POP knows yet.
func (h *stateHistory) add(id string, region geo.Region) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.backends[id] = &backendState{region: region}
	h.recordLocked()
}

// recordLocked adds a snapshot if the state of a region has changed.
func (h *stateHistory) recordLocked() {
	s := snapshot{}
	for _, b := range h.backends {
		s[b.region] = max(s[b.region], b.regionState())
	}
	if len(h.snapshots) == 0 || !maps.Equal(s, h.snapshots[len(h.snapshots)-1]) {
		h.snapshots = append(h.snapshots, s)
	}
}

func (b *backendState) regionState() regionState {
	switch {
	case !b.propagated:
		return changing
	case b.dead || b.draining:
		return notServing
	}
	return serving
}

// latest returns the number of the latest snapshot.
func (h *stateHistory) latest() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.snapshots) - 1
}

// state returns the current state of a region.
func (h *stateHistory) state(region geo.Region) regionState { return h.at(h.latest())[region] }

// at returns the snapshot with this number.
func (h *stateHistory) at(i int) snapshot {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.snapshots[max(i, 0)]
}

// since returns all snapshots from this number on.
func (h *stateHistory) since(first int) []snapshot {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.snapshots[max(first, 0):])
}

// allows reports whether the region served may serve a client in region client that has connected
// to a POP in region pop. The client's continent comes first, then the POP's, then all others. In
// each the POP's own region comes first. While a region is changing, both answers are correct.
func (s snapshot) allows(client, pop, served geo.Region) bool {
	rank := func(r geo.Region) int {
		return slices.Index([]bool{r == pop && r.Parent() == client, r.Parent() == client, r == pop, r.Parent() == pop.Parent(), true}, true)
	}
	for r, state := range s {
		if state == serving && rank(r) < rank(served) {
			return false
		}
	}
	return s[served] != notServing
}
