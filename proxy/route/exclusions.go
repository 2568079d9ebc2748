package route

import (
	"time"
)

// Exclusions returns the exclusions that Load gives the routable backends of the current snapshot, by id. It reads only
// the backends that are down or withheld, or that any POP has used.
func (r *Router) Exclusions(now time.Time) map[string]Exclusion {
	t, all := r.table.Load(), map[string]Exclusion{}
	ids := append(r.Down(), r.Slots.limitedAtPeers()...)
	for id := range t.withheld.All() {
		ids = append(ids, id)
	}
	for _, s := range r.Slots.list() {
		if s.mayBeExcluded(now) {
			ids = append(ids, s.ID)
		}
	}
	for _, id := range ids {
		if b := t.Snapshot.Backends.Get(id); b != nil && b.Routable() {
			if _, _, why := r.Load(b, now); why != Included {
				all[id] = why
			}
		}
	}
	return all
}

// mayBeExcluded reports whether Load can find an exclusion in this POP's own use of a backend.
func (s *Slot) mayBeExcluded(now time.Time) bool {
	u := s.readUsage()
	mayBeFull := s.hasLimit.Load() && s.Connections()+u.linkSlots.Held() > 0
	return mayBeFull || s.exclusion(now) != Included || u.fullAnswer.Applies(0, now) || u.loop.IsPossibleLoop(now)
}

// limitedAtPeers returns the backends with a hard limit that other POPs have connections with.
func (s *Slots) limitedAtPeers() (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for slot := range s.usedByPeers {
		if slot.hasLimit.Load() {
			ids = append(ids, slot.ID)
		}
	}
	return ids
}
