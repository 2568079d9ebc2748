package route

import (
	"slices"
	"sync/atomic"
	"time"
)

// After an upgrade, the successor accepts clients before it has a stream to any other POP. It would take itself for
// the only POP, and use each hard limit in full. So its clients wait for a slot, as for a claim, until the peers have reported.

// unheard has the peers whose counts this process lacks.
type unheard struct {
	until atomic.Int64 // unix ns when they count as silent; 0 once the ceilings include them

	// Guarded by estimate.mu.
	awaited []string
	failed  []string
}

// AwaitPeers makes picks take no slot of a shared hard limit until these POPs have reported, for at most 1.5 s.
// Call it only if Reporter.Divides will be set. With strict limits it does nothing, because rights keep those.
func (e *estimate) AwaitPeers(names []string, now time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(names) > 0 && !e.slots.strict {
		e.unheard.awaited = slices.Clone(names)
		e.unheard.until.Store(now.Add(silentAfter).UnixNano())
	}
}

// SetFailedPeers names the POPs that the membership calls failed. AwaitPeers waits for them only until another POP has
// reported. Before that, this process may be the one that is cut off.
func (e *estimate) SetFailedPeers(names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unheard.failed = slices.Clone(names)
}

// lacksReportsLocked reports whether the wait that AwaitPeers began goes on.
func (e *estimate) lacksReportsLocked(now time.Time) bool {
	u := &e.unheard
	if !u.isAwaited(now) {
		return false
	}
	hasReported := func(name string) bool { return e.peers[name] != nil }
	isExpected := func(name string) bool { return !hasReported(name) && !slices.Contains(u.failed, name) }
	return !slices.ContainsFunc(u.awaited, hasReported) || slices.ContainsFunc(u.awaited, isExpected)
}

// isAwaited reports whether picks must wait for the reports.
func (u *unheard) isAwaited(now time.Time) bool {
	until := u.until.Load()
	return until != 0 && now.UnixNano() < until
}
