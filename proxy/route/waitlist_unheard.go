package route

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// maxUnheard is the longest wait for the first reports. Package route takes a POP for silent after the same time.
const maxUnheard = 1500 * time.Millisecond

// Unheard has the peers whose counts a successor still lacks. It is safe for concurrent use.
//
// After an upgrade, the successor accepts clients before it has a stream to any other POP. It would take itself for
// the only POP, and use each hard limit in full. So its clients wait for a slot, as for a claim, until the peers have reported.
type Unheard struct {
	until atomic.Int64 // unix ns; 0 without a wait

	mu      sync.Mutex
	awaited []string
	failed  []string
}

// Await begins the wait for the reports of these POPs. Call it only if the POPs divide their limits.
func (u *Unheard) Await(names []string, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.awaited = names; len(names) > 0 {
		u.until.Store(now.Add(maxUnheard).UnixNano())
	}
}

// SetFailed names the POPs that the membership calls failed. They are awaited only until another POP has reported.
// Before that, this process may be the one that is cut off.
func (u *Unheard) SetFailed(names []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.failed = names
}

// IsAwaited reports whether picks must take no slot of a shared limit. It takes no lock.
func (u *Unheard) IsAwaited(now time.Time) bool {
	until := u.until.Load()
	if until != 0 && now.UnixNano() >= until {
		u.until.CompareAndSwap(until, 0) // or a clock that goes back would resume the wait
		return false
	}
	return until != 0
}

// LacksReports reports whether the wait has to go on. hasReported must take no lock.
func (u *Unheard) LacksReports(hasReported func(name string) bool, now time.Time) bool {
	if !u.IsAwaited(now) {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	isExpected := func(name string) bool { return !hasReported(name) && !slices.Contains(u.failed, name) }
	return !slices.ContainsFunc(u.awaited, hasReported) || slices.ContainsFunc(u.awaited, isExpected)
}

// End ends the wait. Call it when no report is lacking, and the ceilings include them all.
func (u *Unheard) End() { u.until.Store(0) }
