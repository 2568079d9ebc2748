package leases

import (
	"sync/atomic"
	"time"
)

const (
	// keepReserve is how long after its last client a POP wants a reserve.
	keepReserve = time.Minute
	// peakPeriod is the time over which Ask.Peak is measured. It has this period and the one before.
	peakPeriod = 250 * time.Millisecond
	// fullTime is how long Grant.IsFull applies.
	fullTime = 2 * Interval
)

// Lease holds this POP's ceiling at one backend, and counts the picks that ask for it. The zero value has a ceiling of 0.
// It is safe for concurrent use, and takes no lock.
type Lease struct {
	ceiling   atomic.Int64
	missed    atomic.Int64 // picks without a slot in the current Interval
	isWanted  atomic.Bool  // since the last call of TakeWant
	fullUntil atomic.Int64 // unix ns
}

// Ceiling returns how many connections this POP may have. A pick must read it again after it has counted its
// connection, because the slot may have been given back meanwhile.
func (l *Lease) Ceiling() int64 { return l.ceiling.Load() }

// Freeze sets the ceiling of a process that no longer calls Renew.
func (l *Lease) Freeze(ceiling int64) { l.ceiling.Store(ceiling) }

// Want records that a pick has chosen the backend, and reports whether that is news.
func (l *Lease) Want() bool { return !l.isWanted.Load() && !l.isWanted.Swap(true) }

// IsWanted reports whether Want was called since the last call of TakeWant.
func (l *Lease) IsWanted() bool { return l.isWanted.Load() }

// TakeWant returns IsWanted, and resets it. It changes nothing in a lease that is not wanted.
func (l *Lease) TakeWant() bool { return l.isWanted.CompareAndSwap(true, false) }

// Miss records that a client waits for a slot, which each one does once in an Interval. It reports whether it is the first.
func (l *Lease) Miss() bool { return l.missed.Add(1) == 1 }

// Missed returns the number of clients that have called Miss in this Interval.
func (l *Lease) Missed() int64 { return l.missed.Load() }

// IsFull reports whether the lender has just said that all slots have connections.
func (l *Lease) IsFull(now time.Time) bool { return now.UnixNano() < l.fullUntil.Load() }

// borrowing is this POP's side of one lease.
type borrowing struct {
	slots  Slots
	lease  *Lease // of slots
	lender string
	grant  Grant // the latest, with the Term of the lease
	asked  Ask   // the latest
	usedAt time.Time

	// waits has the clients that waited in the last two Intervals. A request in a long queue picks less often.
	waits       [2]waitCount
	intervalEnd time.Time

	peaks     [2]int64 // of the last two periods, the current one first
	periodEnd time.Time
}

// waitCount is the number of clients that waited at one moment.
type waitCount struct {
	clients int64
	opened  int64 // Usage.Opened at that moment
}

// waiting returns the number of clients that wait for a slot.
func (b *borrowing) waiting(u Usage, now time.Time) (n int64) {
	if !now.Before(b.intervalEnd) {
		b.waits = [2]waitCount{{b.lease.missed.Swap(0), u.Opened}, b.waits[0]}
		b.intervalEnd = now.Add(Interval)
	}
	for _, w := range b.waits {
		served := u.Opened - w.opened
		n = max(n, w.clients-served)
	}
	return max(n, b.lease.missed.Load())
}

// peak records the current need, and returns the highest recent one.
func (b *borrowing) peak(need int64, now time.Time) int64 {
	if !now.Before(b.periodEnd) {
		b.peaks, b.periodEnd = [2]int64{0, b.peaks[0]}, now.Add(peakPeriod)
	}
	b.peaks[0] = max(b.peaks[0], need)
	return max(b.peaks[0], b.peaks[1])
}

// nextAsk gives unused slots back if that is due, and returns the state of the lease.
func (b *borrowing) nextAsk(backend Backend, now time.Time) Ask {
	u := backend.Slots.Usage()
	a := Ask{Term: b.grant.Term, Ack: b.grant.Raise, Region: backend.Region, Limit: min(backend.Limit, maxSlots)}
	a.Need, a.WantsReserve = min(u.Open+b.waiting(u, now), a.Limit), now.Sub(b.usedAt) < keepReserve
	a.Peak = b.peak(a.Need, now)
	if b.grant.IsTight || !a.WantsReserve {
		b.lease.ceiling.Store(min(b.lease.Ceiling(), max(a.Need, min(a.Peak, b.grant.Keep))))
	}
	a.Open = min(backend.Slots.Usage().Open, maxSlots) // after the ceiling is lowered, so that Held has each connection
	a.Held = max(a.Open, b.lease.Ceiling())
	return a
}

// end gives all unused slots back, and returns the ask that says so.
func (b *borrowing) end() Ask {
	b.lease.ceiling.Store(0)
	open := min(b.slots.Usage().Open, maxSlots)
	return Ask{Term: b.grant.Term, Ack: b.grant.Raise, Open: open, Need: open, Held: open, Region: b.asked.Region, Limit: b.asked.Limit}
}

// isNews reports whether the lender must have an ask now. A changed need can wait while half of the reserve is left.
// If slots are scarce, the end of a connection cannot wait, because the lender would go on reporting a full backend.
func (b *borrowing) isNews(a Ask) bool {
	last := b.asked
	runsShort := 2*a.Need > a.Held+last.Need || last.Need > last.Held
	isSameLease := a.Term == last.Term && a.Ack == last.Ack && a.Held == last.Held && a.WantsReserve == last.WantsReserve
	freesScarceSlot := b.grant.IsTight && a.Open < last.Open
	return !isSameLease || freesScarceSlot || a != last && runsShort
}

// apply takes a grant of the lender, unless it is outdated.
func (b *borrowing) apply(g Grant, now time.Time) {
	if g.Term != b.grant.Term || g.Raise < b.grant.Raise {
		return
	}
	if g.Raise > b.grant.Raise || g.Slots < b.lease.Ceiling() {
		b.lease.ceiling.Store(g.Slots)
	}
	b.grant = g
	b.lease.fullUntil.Store(0)
	if g.IsFull {
		b.lease.fullUntil.Store(now.Add(fullTime).UnixNano())
	}
}
