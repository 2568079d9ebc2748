package leases

import (
	"maps"
	"slices"
	"time"
)

const (
	// leaseTime is how long a silent POP keeps its slots. Package route counts its reports for as long.
	leaseTime = 10 * time.Second
	// raisesInFlight is more than a lender can have on their way to one POP. Its successor skips as many, which outdates them.
	raisesInFlight = 1 << 16
)

// Ledger has the POPs that ask for the slots of one backend. The zero value is empty. It is not safe for concurrent use.
type Ledger struct {
	byName map[string]*holder
	queue  []*holder // the one that has waited longest comes first
	latest Ask       // of any POP

	isDue      bool // an ask has come since the last division
	hasWaiting bool // that division has left a POP with less than it needs

	// lentUnsure is the number of slots that the lender has lent while it was unsure, less those that came back.
	lentUnsure int64
}

// holder is a POP in a ledger.
type holder struct {
	name    string
	ask     Ask
	order   Order // of that ask
	heardAt time.Time

	demand      int64 // see division.setDemands
	charged     int64 // the most slots that it can have, whichever messages are on their way
	grant, sent Grant
	awaitsGrant bool      // it has asked since the last division
	turnAt      time.Time // when it last began to wait, or its turn began or ended
}

// newHolder returns a holder with the slots that its POP brings along.
func newHolder(pop string, a Ask) holder {
	h := holder{name: pop, charged: a.Held, grant: Grant{Term: a.Term, Slots: a.Held}}
	if isFromEarlierProcess := a.Ack > 0; isFromEarlierProcess {
		h.grant.Raise = a.Ack + raisesInFlight
	}
	return h
}

// Uncounted returns how many of the connections that a process of a POP has reported are missing in the ledger.
// The ask of a process that borrows is newer than its report. But if that process has ended its lease, or has been replaced,
// the POP may be taking slots by its share: the POPs can disagree about the size of the mesh.
func (l *Ledger) Uncounted(pop string, incarnation uint64, reported int64) int64 {
	h := l.byName[pop]
	if h == nil {
		return reported
	}
	if stillBorrows := h.ask.WantsReserve && incarnation <= h.order.Incarnation; stillBorrows {
		return 0
	}
	return max(reported-h.charged, 0)
}

// Record takes the state of a POP, unless the ledger has a later one.
func (l *Ledger) Record(pop string, order Order, a Ask, now time.Time) {
	h := l.byName[pop]
	switch {
	case h == nil:
		h = l.add(pop)
	case !order.isAfter(h.order):
		return
	case a.Term != h.ask.Term: // it has had another lender, which may have lent what came back here
		l.lentUnsure = max(l.lentUnsure, 0)
	}
	if isNewLease := h.heardAt.IsZero() || a.Term != h.ask.Term; isNewLease {
		*h = newHolder(pop, a)
	}
	if beginsToWait := h.ask.Need <= h.grant.Slots && a.Need > h.grant.Slots; beginsToWait {
		h.turnAt = now
	}
	h.ask, h.order, h.heardAt, h.awaitsGrant = a, order, now, true
	l.latest, l.isDue = a, true
	if isRaiseOnItsWay := a.Ack < h.grant.Raise; isRaiseOnItsWay {
		h.charged = max(h.charged, a.Held)
		return
	}
	l.lentUnsure -= max(h.charged-a.Held, 0)
	h.charged, h.grant.Slots, h.grant.Raise = a.Held, min(h.grant.Slots, a.Held), a.Ack
}

func (l *Ledger) add(pop string) *holder {
	if l.byName == nil {
		l.byName = map[string]*holder{}
	}
	h := new(holder)
	l.byName[pop], l.queue = h, append(l.queue, h)
	return h
}

// Expire removes the silent POPs, and reports whether any POP is left.
func (l *Ledger) Expire(now time.Time) bool {
	isSilent := func(h *holder) bool { return now.Sub(h.heardAt) > leaseTime }
	l.queue = slices.DeleteFunc(l.queue, isSilent)
	maps.DeleteFunc(l.byName, func(_ string, h *holder) bool { return isSilent(h) })
	return len(l.queue) > 0
}

func (l *Ledger) sum(of func(*holder) int64) (n int64) {
	for _, h := range l.queue {
		n += of(h)
	}
	return n
}
