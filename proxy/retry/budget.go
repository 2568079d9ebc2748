package retry

import (
	"math"
	"net/netip"
	"time"
)

// The repeats that are in flight or were in vain are limited to minBudget, plus budgetShare of the reads of about
// budgetTime. So an app that fails everywhere gets little more load. Rescues are free.
const (
	minBudget   = 6
	budgetShare = 0.1
	budgetTime  = 10 * time.Second
)

type budget struct {
	reads, wasted float64 // they decay
	inFlight      int
	wastedAt      map[netip.Addr]time.Time // by client
}

func (b *budget) decay(passed time.Duration) {
	factor := math.Exp(-passed.Seconds() / budgetTime.Seconds())
	b.reads, b.wasted = b.reads*factor, b.wasted*factor
}

// CountRead raises the budget. It takes no lock.
func (l *Ledger) CountRead() { l.newReads.Add(1) }

// BeginRepeat reports whether the budget allows a repeat. If so, the caller must call EndRepeat. A client whose repeat
// was in vain may use only half, so that a crawler's broken URL leaves some to visitors.
func (l *Ledger) BeginRepeat(client netip.Addr, now time.Time) bool {
	l.lock(now)
	defer l.mu.Unlock()
	b := &l.budget
	limit := minBudget + budgetShare*b.reads
	if now.Sub(b.wastedAt[client]) < budgetTime {
		limit /= 2
	}
	if b.wasted+float64(b.inFlight+1) > limit {
		return false
	}
	b.inFlight++
	return true
}

// EndRepeat gives a repeat back to the budget, unless it was sent in vain.
func (l *Ledger) EndRepeat(client netip.Addr, inVain bool, now time.Time) {
	l.lock(now)
	defer l.mu.Unlock()
	l.budget.inFlight--
	if inVain {
		l.budget.wasted++
		put(l.budget.wastedAt, client, now)
	}
}
