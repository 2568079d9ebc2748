package retry

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const (
	// MinLate is the time before which no attempt is late.
	MinLate = time.Second
	// MaxQueueTime limits the wait for a slot at another backend.
	MaxQueueTime = 5 * time.Second

	lateFactor  = 3 // times the recent longest time of a kind
	minPatience = 5 * time.Second
	minSlow     = MinLate / 2     // a served request that took longer may have waited in a queue
	maxQueueGap = 5 * time.Second // between two such requests, or one long upload would excuse a hang for minutes
)

// span is the time of a served request.
type span struct{ began, ended time.Time }

// showsQueue reports whether the request was ahead of an attempt, and has only just been served.
func (s span) showsQueue(a Attempt, now time.Time) bool {
	gap := min(max(MinLate, s.ended.Sub(s.began)/2), maxQueueGap)
	return s.began.Before(a.Began) && now.Sub(s.ended) < gap
}

func (h history) lateAfter() time.Duration { return max(MinLate, lateFactor*h.longest) }

// IsLate reports whether a read has waited so long that it is worth a repeat.
func (l *Ledger) IsLate(a Attempt, now time.Time) bool {
	l.lock(now)
	defer l.mu.Unlock()
	switch h := l.kinds.historyOf(a); {
	case now.Sub(a.Began) < h.lateAfter():
		return false
	case l.lastSlow[a.Backend].showsQueue(a, now): // repeats would turn an overload into an outage
		return false
	case h.hadContent:
		return !l.heavy[a.Kind].explains(a, now)
	case l.kinds.mayWorkOnce(a):
		return false
	case l.troubles[a.Backend].isFailing():
		return true
	default: // it may be an export
		return h.isNew() && !a.HasQuery && l.waitsBesideOtherKindLocked(a, now)
	}
}

// waitingKind is a new kind that has waited for over MinLate, and when it last did.
type waitingKind struct {
	kind outcome.Kind
	at   time.Time
}

// waitsBesideOtherKindLocked records the long wait of a new kind, and reports whether another one has just had such
// a wait at the same backend. To a POP that starts during a hang, all kinds are new.
func (l *Ledger) waitsBesideOtherKindLocked(a Attempt, now time.Time) bool {
	last := l.lastWaiting[a.Backend]
	if last.kind != a.Kind && now.Sub(last.at) < minPatience {
		return true
	}
	put(l.lastWaiting, a.Backend, waitingKind{a.Kind, now})
	return false
}

// Pause returns the time after which to ask IsLate again. It grows, so that long polls cost little.
func (a Attempt) Pause(now time.Time) time.Duration { return now.Sub(a.Began) / 8 }

// Patience returns how long the error of a read waits for its repeat.
func (l *Ledger) Patience(a Attempt, now time.Time) time.Duration {
	l.lock(now)
	defer l.mu.Unlock()
	return max(minPatience, l.kinds.historyOf(a).lateAfter())
}

// Abandoned records an attempt that has ended without a response or a repeat. After a long wait, that is a failure.
// A shorter wait counts for writes and new kinds, because no repeat helps their impatient clients.
func (l *Ledger) Abandoned(a Attempt, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	h, least := l.kinds.historyOf(a), minPatience
	if !a.IsRead || h.isNew() {
		least = minSlow
	}
	if now.Sub(a.Began) >= max(least, lateFactor*h.longest) {
		l.troubleLocked(a.Backend).addFailure(l.kinds.of(a), unproven, now)
	}
}

// Accepts reports whether the status of a repeat replaces the first attempt.
func (l *Ledger) Accepts(first Attempt, status int, now time.Time) bool {
	isAboutPage := status < 500 && status != 408 && status != 429
	return hasContent(status) || isAboutPage && l.isFailing(first.Backend, now)
}
