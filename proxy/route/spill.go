package route

import (
	"sync/atomic"
	"time"
)

// A request spills if it goes to another backend because its own is full.
//
// Both times count from when the backend last had room, not from when a request came. So many clients behind one
// address cannot keep other backends idle, and a backend that stays full does not delay each request.
const (
	spillAfter  = 2 * time.Second  // requests that their address binds stop waiting
	rebindAfter = 30 * time.Second // a request that spills takes its client along
)

// fullClock measures for how long bound requests have found a backend full. Its times are unix ns.
type fullClock struct {
	since   atomic.Int64
	latest  atomic.Int64 // when a request last found it full
	isStuck atomic.Bool  // no slot has stayed free after since
}

// noteFull records that a bound request has found no room, and returns for how long that has been so.
func (s *Slot) noteFull(now time.Time) time.Duration {
	c, at := &s.ensureUsage().full, now.UnixNano()
	latest := c.latest.Swap(at)
	pause := time.Duration(at - latest)
	isSpilling := time.Duration(latest-c.since.Load()) >= spillAfter && pause < spillAfter
	hadRoom := !c.isStuck.Load() && !isSpilling // room that comes from spilling does not count
	if hadRoom || pause.Abs() >= rebindAfter {  // room that other POPs make is not noted
		c.since.Store(at)
		c.isStuck.Store(true)
	}
	return time.Duration(at - c.since.Load())
}

// NoteRoom records that a connection was released, and that no waiting request has taken its slot.
func (s *Slot) NoteRoom() {
	if c := &s.readUsage().full; c.isStuck.Load() {
		c.isStuck.Store(false)
	}
}

// spilledFrom sets Spilled for a client whose own target has been full for this time.
func (c Choice) spilledFrom(bound *Target, fullFor time.Duration) Choice {
	c.Spilled = c.Slot != bound.Slot && fullFor < rebindAfter
	return c
}
