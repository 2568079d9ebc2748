package route

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// Slots is a set of slots by backend id. The zero value is ready for use, and it is safe
// for concurrent use.
type Slots struct {
	window *atomicFloat // Slot.window of new slots
	strict bool         // Slot.strict of new slots

	used        usedSlots
	olderAdmits atomic.Bool // see SetOlderAdmits

	mu          sync.Mutex
	byID        map[string]*Slot
	down        map[string]bool // by id, so that Router.Down does not read all slots
	loose       map[*Slot]bool  // those that the table may lack, so that prune does not read all slots
	usedByPeers map[*Slot]bool  // those with connections of other POPs
}

// Get returns the slot of a backend, and creates it if needed.
func (s *Slots) Get(id string) *Slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID, s.down, s.loose, s.usedByPeers = map[string]*Slot{}, map[string]bool{}, map[*Slot]bool{}, map[*Slot]bool{}
	}
	slot := s.byID[id]
	if slot == nil {
		slot = &Slot{ID: id, window: s.window, strict: s.strict, used: &s.used}
		s.byID[id], s.loose[slot] = slot, true
	}
	return slot
}

// Inherit adds n connections that another process of this POP has with a backend. A negative n
// subtracts them. They count as old.
func (s *Slots) Inherit(id string, n int64) {
	slot := s.Get(id)
	if n < 0 {
		slot.ensureUsage().closedOld.Add(-n * fixedPoint)
	}
	if isPruned(slot.ownConnections.Add(n)) { // deleted in between
		slot.ownConnections.Add(-n)
		slot = s.Get(id)
		slot.ownConnections.Add(n)
	}
	slot.markUsed()
}

// orEmpty returns s, or an empty set if s is nil, as it is in the parts of a zero Router.
func (s *Slots) orEmpty() *Slots {
	if s == nil {
		return &Slots{}
	}
	return s
}

// find returns the slot of a backend, or nil.
func (s *Slots) find(id string) *Slot {
	s = s.orEmpty()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byID[id]
}

// addPeerConnections adds n to the other POPs' connections with a backend that has a slot.
func (s *Slots) addPeerConnections(id string, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch slot := s.byID[id]; {
	case slot == nil:
	case slot.peerConnections.Add(n) > 0:
		s.usedByPeers[slot] = true
	default:
		delete(s.usedByPeers, slot)
	}
}

// prune deletes the slots that have no connections and for which keep returns false. removed has the ids of the
// backends that have just left the table. An older table may still hold a deleted slot, but no
// connection can be reserved on it.
func (s *Slots) prune(removed []string, keep func(id string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range removed {
		s.loose[s.byID[id]] = true
	}
	loose, wasActive := s.loose, false
	s.loose = map[*Slot]bool{} // a map that was large once would stay slow
	for slot := range loose {
		switch isIdle := !slot.hasFreeStreams() && slot.readUsage().linkSlots.IsIdle(); {
		case keep(slot.ID):
		case isIdle && slot.ownConnections.CompareAndSwap(0, prunedCount):
			delete(s.byID, slot.ID)
			delete(s.down, slot.ID)
			delete(s.usedByPeers, slot)
			wasActive = wasActive || slot.usage.Load() != nil
		default:
			s.loose[slot] = true
		}
	}
	if wasActive {
		s.used.active.Remove(func(slot *Slot) bool { return isPruned(slot.ownConnections.Load()) })
	}
}

// list returns the slots that this POP has used or marked. The caller must not change the slice, because other callers read it too.
func (s *Slots) list() []*Slot { return s.orEmpty().used.active.All() }

// Connections returns how many connections this POP has with each backend that has any.
func (s *Slots) Connections() map[string]int64 {
	connections := map[string]int64{}
	for _, slot := range s.inUse() {
		if n := slot.Connections(); n > 0 {
			connections[slot.ID] = n
		}
	}
	return connections
}

// Stats returns the figures of all backends, sorted by id.
func (s *Slots) Stats() []SlotStats {
	s.mu.Lock()
	slots := slices.Collect(maps.Values(s.byID))
	s.mu.Unlock()
	slices.SortFunc(slots, func(a, b *Slot) int { return strings.Compare(a.ID, b.ID) })
	stats := make([]SlotStats, len(slots))
	for i, slot := range slots {
		stats[i] = slot.Stats()
	}
	return stats
}
