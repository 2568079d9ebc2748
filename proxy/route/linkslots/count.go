// Package linkslots lets the POP of a backend keep its hard limit. All connections with such a backend pass that POP,
// so it counts them without a message, in a mesh of any size.
//
//	if count.Admit(limit, own) { // at the backend's POP, for a TCP client of a link
//		defer count.Release()
//	} // otherwise it answers "full"
//
//	answer.Record(askedAt, now)     // at the client's POP
//	answer.Applies(fullSince, now)  // a pick leaves the backend out
//
// "Full" is no failure of the backend. A pick still chooses by shares and reported counts.
// Both types are safe for concurrent use, and their zero values are ready.
package linkslots

import "sync/atomic"

// Count is the number of slots that TCP clients of other POPs hold at a backend of this POP.
type Count struct {
	held      atomic.Int64
	inherited atomic.Int64 // the part of held in older processes
}

// Admit takes a slot, unless the clients of links and the POP's own connections fill the limit. own returns the latter.
//
// It needs no lock against a pick: each of the two first counts itself and then reads the other's count, so at least
// one of them notices an excess. A pick does that with Exceeds.
func (c *Count) Admit(limit int64, own func() int64) bool {
	for n := c.held.Load(); n+own() < limit; n = c.held.Load() {
		if !c.held.CompareAndSwap(n, n+1) {
			continue
		}
		if n+own() < limit {
			return true
		}
		c.Release()
	}
	return false
}

// Exceeds reports whether the clients of links put the POP's own connections above a limit, which is 0 if there is none.
func (c *Count) Exceeds(limit, own int64) bool {
	held := c.held.Load()
	return held > 0 && limit > 0 && held+own > limit
}

// Take takes a slot, also above the limit.
func (c *Count) Take() { c.held.Add(1) }

// Release gives a slot back.
func (c *Count) Release() { c.held.Add(-1) }

// Held returns the number of slots, in all processes of this POP.
func (c *Count) Held() int64 { return c.held.Load() }

// Inherit adds slots that older processes hold. Negative numbers subtract.
func (c *Count) Inherit(slots int64) {
	c.held.Add(slots)
	c.inherited.Add(slots)
}

// HasInherited reports whether an older process holds slots. Their release is known only with its next report.
func (c *Count) HasInherited() bool { return c.inherited.Load() > 0 }

// IsIdle reports whether the count can be deleted.
func (c *Count) IsIdle() bool { return c.Held() == 0 }
