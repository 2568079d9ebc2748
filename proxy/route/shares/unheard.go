package shares

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// maxUnheard is the longest wait for the first reports.
const maxUnheard = reports.SilentAfter

// Unheard has the peers that have not reported to a new process yet. It is safe for concurrent use.
//
// A process accepts clients before it has a stream to any other POP. It would take itself for the only POP, and use each hard
// limit in full. So its clients wait for a slot, as for a claim, until the peers have reported. Inherited reports do not end
// the wait, because the peers may have settled claims during the handover. They count if the wait is in vain.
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
	u.awaited = names
	if len(names) > 0 {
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

// firstReports is the state of the wait in one round.
type firstReports uint8

const (
	notAwaited  firstReports = iota
	someLacking              // no claim settles meanwhile
	allHere                  // the wait ends when the ceilings include them
)

func (u *Unheard) check(peers map[string]*peer, now time.Time) firstReports {
	if !u.IsAwaited(now) {
		return notAwaited
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	hasReported := func(name string) bool { return peers[name] != nil && !peers[name].IsInherited }
	isExpected := func(name string) bool { return !hasReported(name) && !slices.Contains(u.failed, name) }
	if !slices.ContainsFunc(u.awaited, hasReported) || slices.ContainsFunc(u.awaited, isExpected) {
		return someLacking
	}
	return allHere
}

func (u *Unheard) end() { u.until.Store(0) }
