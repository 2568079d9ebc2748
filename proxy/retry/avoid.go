package retry

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// Move says on which terms a request or its repeat may go to another backend of its app. On weak evidence it uses only
// spare slots, so that one error or one slow report does not halve the capacity of an app.
type Move struct {
	Avoided    []string // ids of the backends at which it would fare no better
	MayQueue   bool     // for at most MaxQueueTime
	LeavesSlot bool     // it must not take the app's last free slot
}

// Failed records a failure without a rescue.
func (l *Ledger) Failed(a Attempt, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	l.troubleLocked(a.Backend).addFailure(l.kinds.of(a), unproven, now)
}

// Rescued records that another backend has responded with this status in the place of the first attempt.
func (l *Ledger) Rescued(first Attempt, status int, now time.Time) {
	if !hasContent(status) { // it proves nothing
		return
	}
	l.lock(now)
	defer l.mu.Unlock()
	l.troubleLocked(first.Backend).addRescue(l.kinds.of(first), now)
}

func (l *Ledger) troubleLocked(backend string) *trouble {
	if l.troubles[backend] == nil {
		l.troubles[backend] = &trouble{streaks: map[outcome.Kind]*streak{}}
		l.hasTroubles.Store(true)
	}
	return l.troubles[backend]
}

// HasTroubles reports whether Assess can return true. It takes no lock.
func (l *Ledger) HasTroubles() bool { return l.hasTroubles.Load() }

// Assess reports whether an attempt should avoid its backend. When a kind has done so for its time, one attempt
// stays and tests the backend.
func (l *Ledger) Assess(a Attempt, now time.Time) (m Move, avoids bool) {
	l.lock(now)
	defer l.mu.Unlock()
	t := l.troubles[a.Backend]
	if t == nil {
		return Move{}, false
	}
	kinds := l.kinds.of(a)
	r := t.riskOf(kinds, now)
	if r == noRisk {
		t.beginTest(kinds, now)
		return Move{}, false
	}
	return Move{Avoided: l.riskyLocked(kinds, r, now), MayQueue: r == proven && t.isFailing()}, true
}

// PlanRepeat returns the terms for the repeat of an attempt that has failed, or else is late.
func (l *Ledger) PlanRepeat(first Attempt, hasFailed bool, now time.Time) Move {
	l.lock(now)
	defer l.mu.Unlock()
	isNeeded := hasFailed || l.troubles[first.Backend].isFailing()
	avoided := append(l.riskyLocked(l.kinds.of(first), proven, now), first.Backend)
	return Move{Avoided: avoided, MayQueue: isNeeded, LeavesSlot: !isNeeded}
}

// riskyLocked returns the backends at which a request has at least this risk.
func (l *Ledger) riskyLocked(kinds []Attempt, least risk, now time.Time) (ids []string) {
	for id, t := range l.troubles {
		if t.riskOf(kinds, now) >= least {
			ids = append(ids, id)
		}
	}
	return ids
}

func (l *Ledger) isFailing(backend string, now time.Time) bool {
	l.lock(now)
	defer l.mu.Unlock()
	return l.troubles[backend].isFailing()
}
