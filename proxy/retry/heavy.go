package retry

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// A read can be late because it is heavy, such as a report for a year. Its repeat doubles the most expensive work of
// the app, often at one database. The budget does not prevent that, since it counts requests.

const (
	heavyFor    = 10 * time.Minute
	heavyFactor = 2 // times the longest heavy read, after which a read of its kind is late anyway
)

// heavyKind is a kind whose first attempt has lately beaten its repeat.
type heavyKind struct {
	at      time.Time
	longest time.Duration        // of such attempts
	served  map[string]time.Time // by backend: when its latest served request of the kind began
}

func (h heavyKind) isCurrent(now time.Time) bool { return now.Sub(h.at) < heavyFor }

// noteServed records that a backend can serve the kind. h may be the zero value.
func (h heavyKind) noteServed(a Attempt) {
	if h.served != nil && a.Began.After(h.served[a.Backend]) {
		put(h.served, a.Backend, a.Began)
	}
}

// explains reports whether a long wait is probably a heavy read, and no hang: its backend has served a younger one.
func (h heavyKind) explains(a Attempt, now time.Time) bool {
	return h.isCurrent(now) && now.Sub(a.Began) < heavyFactor*h.longest && h.served[a.Backend].After(a.Began)
}

// WasHeavy records that a late read has got its response before its repeat did.
func (l *Ledger) WasHeavy(a Attempt, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	h := l.heavy[a.Kind]
	if !h.isCurrent(now) {
		h = heavyKind{served: map[string]time.Time{}}
	}
	h.at, h.longest = now, max(h.longest, now.Sub(a.Began))
	put(l.heavy, a.Kind, h)
}

// BeginLate reports whether a late read may be repeated now. If so, the caller must call EndLate. Until a repeat has
// rescued a request from the backend, only one of each kind runs at a time.
func (l *Ledger) BeginLate(a Attempt, now time.Time) bool {
	l.lock(now)
	defer l.mu.Unlock()
	if l.lateRepeats[a.Kind] > 0 && !l.troubles[a.Backend].hasRescues() {
		return false
	}
	l.lateRepeats[a.Kind]++
	return true
}

// EndLate is called when the repeat that BeginLate has allowed is over.
func (l *Ledger) EndLate(kind outcome.Kind, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	if l.lateRepeats[kind]--; l.lateRepeats[kind] == 0 {
		delete(l.lateRepeats, kind)
	}
}
