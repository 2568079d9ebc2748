package occupancy

import (
	"sync/atomic"
	"time"
)

// A request spills if it goes to another backend because its own is full.
//
// Both times count from when the backend became full, not from when a request came. So many clients behind one address
// cannot keep other backends idle, and a backend that stays full does not delay each request. Spilling itself makes
// room, so it ends only when no request has found the backend full for SpillAfter.
const (
	SpillAfter  = 2 * time.Second  // requests that their address binds stop waiting
	RebindAfter = 30 * time.Second // a request that spills rebinds its client
)

// FullClock measures for how long bound requests have found a backend full. Its times are unix ns. It is safe for concurrent use.
type FullClock struct {
	since   atomic.Int64
	latest  atomic.Int64 // when a request last found it full
	cookie  atomic.Int64 // when a cookie first waited since the clock started, or 0
	isStuck atomic.Bool  // NoteRoom was not called since the clock started
}

// NoteFull records that a bound request has found no room, and returns for how long that has been so.
func (c *FullClock) NoteFull(now time.Time) time.Duration {
	at := now.UnixNano()
	latest := c.latest.Swap(at)
	if c.hasEnded(time.Duration(latest-c.since.Load()), time.Duration(at-latest).Abs()) {
		c.since.Store(at)
		c.cookie.Store(0)
		c.isStuck.Store(true)
	}
	return time.Duration(at - c.since.Load())
}

// NoteCookieWaits follows NoteFull, and returns for how long requests with a cookie have had to wait.
func (c *FullClock) NoteCookieWaits(now time.Time) time.Duration {
	c.cookie.CompareAndSwap(0, now.UnixNano())
	return time.Duration(now.UnixNano() - max(c.cookie.Load(), c.since.Load()))
}

// hasEnded reports whether a busy time of this length is over, after a pause in which no request found the backend
// full. A long pause is enough, because NoteRoom does not see the room that other POPs make.
func (c *FullClock) hasEnded(length, pause time.Duration) bool {
	hadRoom := !c.isStuck.Load()
	if isSpilling := length >= SpillAfter; !isSpilling {
		return hadRoom || pause >= SpillAfter
	}
	if hadRoom {
		return pause >= SpillAfter
	}
	return pause >= RebindAfter
}

// NoteRoom records that a connection was released, and that no waiting request has taken its slot.
func (c *FullClock) NoteRoom() {
	if c.isStuck.Load() {
		c.isStuck.Store(false)
	}
}

// WasFull reports whether a request has found the backend full within SpillAfter.
func (c *FullClock) WasFull(now time.Time) bool {
	return now.UnixNano()-c.latest.Load() < int64(SpillAfter)
}
