package route

import (
	"cmp"
	"time"
)

// A counter is one way to count the slots of a hard limit across POPs: byShares, byLeases, byBoth, byRights or byPermits. A pick
// asks it only about targets that have such a limit. Its methods take no lock, and get no pointer to the state of the pick, which
// would then be allocated.
type counter interface {
	// ceiling returns how many connections this process may have with the target without asking.
	ceiling(t *Target, now time.Time) int64
	// take reserves a slot within the ceiling, and reports whether there was one.
	take(t *Target, w waiter) bool
	// prospect returns whether asking can raise the ceiling.
	prospect(t *Target, now time.Time) prospect
	// ask begins to get a further slot. A client that waits calls it about every reports.UrgentEvery.
	ask(t *Target, w waiter)
}

// waiter has the options of a pick that a counter reads.
type waiter struct {
	now         time.Time
	retention   float64 // see Target.Reserve
	cannotQueue bool
}

// prospect is the chance of getting a slot beyond the ceiling. A greater value is a better one.
type prospect uint8

const (
	nobodyToAsk prospect = iota // this POP is alone, or the backend's POP keeps the limit
	noRoom                      // the backend is full
	unlikely                    // it may have room, but no client should wait for that instead of going to the next region
	likely
)

// counter returns the way in which the slots of a target with a hard limit are counted now.
func (t *Target) counter() counter {
	switch {
	case t.strict:
		return byRights{}
	case t.Slot.used.permits.IsRetired():
		return byPermits{}
	}
	return t.meshCounter()
}

// meshCounter returns the counter by which this POP gets slots from its peers.
func (t *Target) meshCounter() counter {
	switch {
	case !t.isLeased():
		return byShares{}
	case t.isOnlyLeased():
		return byLeases{}
	}
	return byBoth{}
}

func (o *pickOptions) asWaiter() waiter {
	return waiter{now: o.now, retention: o.retention, cannotQueue: o.client.cannotQueue}
}

// sharesLimits reports whether the search has to respect ceilings.
func (o *pickOptions) sharesLimits() bool {
	used := &o.slots.used
	return o.purpose == toConnect && (o.shares.Divides(o.now) || used.leasing.scope.Below() > 0 || used.permits.IsRetired())
}

// hasCeiling reports whether a ceiling protects the target's limit, so that no estimate has to.
func (o *pickOptions) hasCeiling(t *Target) bool {
	return o.purpose == toConnect && (o.shares.Divides(o.now) || t.isLeased())
}

// ceiling returns how many connections this process may have with the target without asking.
func (o *pickOptions) ceiling(t *Target) int64 {
	switch {
	case t.hardLimit == 0:
		return unlimited
	case t.isOwedToOlder(o.now):
		return 0
	}
	return t.counter().ceiling(t, o.now)
}

func (o *pickOptions) isAtCeiling(t *Target) bool { return t.Slot.Connections() >= o.ceiling(t) }

// reserve is Target.Reserve within the ceiling. After a failure the search skips targets that are
// at their ceiling; most picks need not pay for that.
func (o *pickOptions) reserve(t *Target) bool {
	if t.hardLimit == 0 {
		return t.Reserve(o.retention)
	}
	isReserved := !t.isOwedToOlder(o.now) && t.takeFrom(t.counter(), o.asWaiter())
	if !isReserved && !t.strict { // the search checks rights in any case
		o.checksCeilings = true
	}
	return isReserved
}

// takeFrom reserves a slot at a target with a hard limit, unless a client of a link is faster.
func (t *Target) takeFrom(c counter, w waiter) bool {
	if !c.take(t, w) {
		return false
	}
	if !t.strict && t.lostToLink() {
		t.Slot.Release(0)
		return false
	}
	return true
}

// noteMissingSlot is called with targets that have no slot for the client, the nearest first. The
// best of the nearest is claimed, and is obtainable if that can help. A farther one is claimed only
// as a last resort: otherwise the POPs would take each other's near slots for their own clients.
func (s *selection) noteMissingSlot(targets []Target) {
	if !s.sharesLimits() || s.obtainable.target != nil || s.unobtainable.withinQuota {
		return
	}
	obtainable, other := s.bestToClaim(targets)
	best := cmp.Or(obtainable, other)
	s.awaitsClaim = obtainable.target != nil
	switch isNearest := s.unobtainable.target == nil; {
	case best.target == nil:
	case isNearest && obtainable.target != nil:
		s.obtainable = best
		s.askFor(best.target)
	case isNearest:
		s.unobtainable = best
		s.askFor(best.target)
	case best.withinQuota:
		s.unobtainable, s.claimsLast = best, true
	}
}

// claimBound claims a slot at the target that the client is bound to. It returns false if a claim cannot help.
func (o *pickOptions) claimBound(bound *Target) (_ findings, isClaimed bool) {
	targets, one := []Target{*bound}, selection{pickOptions: *o}
	if obtainable, _ := one.bestToClaim(targets); obtainable.target != nil {
		one.noteMissingSlot(targets)
	}
	return one.findings, one.obtainable.target != nil
}

// bestToClaim returns the least loaded target at which a claim can raise the ceiling, and the least
// loaded of the others. withinQuota says that the counts are below the limit. Like a pick, it looks
// beyond the sample only if that has no slot.
func (s *selection) bestToClaim(targets []Target) (obtainable, other missingRight) {
	for i := range targets {
		if i >= sampleSize && obtainable.target != nil {
			break
		}
		t := &targets[(uint64(i)+s.random>>1)%uint64(len(targets))]
		if t.hardLimit == 0 || s.unavailable(t.Slot) || s.skips(t) {
			continue
		}
		chance := t.counter().prospect(t, s.now)
		if chance == nobodyToAsk {
			continue
		}
		best := &other
		if chance == likely {
			best = &obtainable
		}
		best.consider(t, chance != noRoom, float64(t.Slot.Connections()+t.Slot.missed()+t.Slot.peerConnections.Load())/t.capacity)
	}
	return obtainable, other
}

// missed returns the number of picks that have just found no slot.
func (s *Slot) missed() int64 {
	u := s.readUsage()
	return u.share.Missed() + u.lease.Missed() + u.permits.Missed()
}

// askFor records that the client has found no slot at the target, so that this process asks for one.
func (o *pickOptions) askFor(t *Target) { t.counter().ask(t, o.asWaiter()) }
