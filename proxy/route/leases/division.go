package leases

import (
	"slices"
	"sort"
	"time"
)

// turnTime is how long a POP keeps more than its fair share while others wait.
const turnTime = 500 * time.Millisecond

// unsureSlots returns how many slots a lender risks while POPs may hold slots that it does not know.
func unsureSlots(limit int64) int64 { return max(limit/5, 1) }

// Supply has the facts about a backend that Divide needs and the ledger lacks.
type Supply struct {
	Limit  int64 // the hard limit, less its margin
	Beside int64 // connections that the ledger lacks, by the reports of their POPs
	IsSure bool  // no POP can hold slots of an earlier lender without having said so
}

// division is the state of one call of Divide.
type division struct {
	*Ledger
	now      time.Time
	limit    int64 // for the POPs in the ledger
	free     int64 // slots that can be lent now; negative if too many are held
	keep     int64 // see setDemands
	unneeded int64 // slots beyond all demands; negative in an overload
}

// Divide returns the grants that have changed or were asked for, by POP. Needs come first. Three quarters of the other
// slots are lent as reserves, and the last quarter stays for the POPs that ask next.
func (l *Ledger) Divide(s Supply, now time.Time) map[string]Grant {
	d := division{Ledger: l, now: now, limit: max(s.Limit-s.Beside, 0)}
	d.free = d.limit - l.sum(func(h *holder) int64 { return h.charged })
	d.setDemands()
	d.unneeded = d.limit - l.sum(func(h *holder) int64 { return h.demand })
	if !s.IsSure {
		d.free = min(d.free, unsureSlots(s.Limit)-l.lentUnsure)
	}
	slices.SortStableFunc(l.queue, func(a, b *holder) int { return a.turnAt.Compare(b.turnAt) }) // it is nearly sorted
	d.meetDemands()
	reserve := d.reservePerPOP()
	if s.IsSure {
		d.recall(reserve, d.unneeded/8)
		d.lendReserves(reserve)
		l.lentUnsure = 0
	} else {
		d.recall(0, 0)
	}
	l.isDue = false
	l.hasWaiting = slices.ContainsFunc(l.queue, func(h *holder) bool { return h.ask.Need > h.grant.Slots })
	return d.news(reserve == 0, s.IsSure)
}

// setDemands sets the slots that each POP should have. A slot is idle while it travels, which can take longer than a
// request. So a POP's demand includes its recent peak, as far as all POPs can have theirs.
func (d *division) setDemands() {
	d.keep = d.fairLevel(func(h *holder) int64 { return h.ask.Peak })
	for _, h := range d.queue {
		h.demand = max(h.ask.Need, min(h.ask.Peak, d.keep))
	}
}

// meetDemands divides the slots by max-min fairness. In an overload, the POPs take turns at those above the fair level.
func (d *division) meetDemands() {
	level := d.fairLevel(func(h *holder) int64 { return h.demand })
	for _, h := range d.queue {
		d.raise(h, min(h.demand, level), d.free)
	}
	for _, h := range d.queue {
		isTurnOver := d.unneeded < 0 && h.grant.Slots > level && d.now.Sub(h.turnAt) >= turnTime
		if isTurnOver {
			h.grant.Slots, h.turnAt = level, d.now
		} else if d.free > 0 {
			d.raise(h, min(h.demand, level+1), d.free)
		}
	}
}

// fairLevel returns the highest number of slots that each POP can have which wants as many.
func (d *division) fairLevel(wants func(*holder) int64) int64 {
	if d.sum(wants) <= d.limit {
		return d.limit
	}
	return int64(sort.Search(int(d.limit), func(n int) bool {
		return d.sum(func(h *holder) int64 { return min(wants(h), int64(n)+1) }) > d.limit
	}))
}

// raise lifts a POP's ceiling toward target. It takes at most available slots beyond those that the POP is charged with.
func (d *division) raise(h *holder, target, available int64) {
	slots := min(target, h.charged+max(available, 0))
	if slots <= h.grant.Slots {
		return
	}
	lent := max(slots-h.charged, 0)
	d.free, d.lentUnsure, h.charged = d.free-lent, d.lentUnsure+lent, h.charged+lent
	h.grant.Slots, h.grant.Raise, h.turnAt = slots, h.grant.Raise+1, d.now
}

// reservePerPOP returns the slots that each POP can have beyond its need.
func (d *division) reservePerPOP() int64 {
	wanting := d.sum(func(h *holder) int64 {
		if h.ask.WantsReserve {
			return 1
		}
		return 0
	})
	return max(d.unneeded, 0) * 3 / 4 / max(wanting, 1)
}

func (h *holder) lacksReserve(reserve int64) bool {
	return h.ask.WantsReserve && reserve > 0 && h.grant.Slots <= h.demand
}

// recall takes slots from the POPs that have more than their reserve, as far as others need them or fewer than kept are free.
func (d *division) recall(reserve, kept int64) {
	lacking := max(kept, 0) - d.free + d.sum(func(h *holder) int64 {
		if h.lacksReserve(reserve) {
			return h.demand + reserve - h.charged
		}
		return max(h.demand, h.grant.Slots) - h.charged // negative while recalled slots are on their way
	})
	for _, h := range d.queue {
		if surplus := h.grant.Slots - h.demand - reserve; lacking > 0 && surplus > 0 {
			h.grant.Slots, lacking = h.grant.Slots-surplus, lacking-surplus
		}
	}
}

// lendReserves serves the POPs without a reserve first. It fills up another one only in the answer to its ask.
func (d *division) lendReserves(reserve int64) {
	if d.unneeded <= 0 {
		return
	}
	kept := d.unneeded / 4
	for _, h := range d.queue {
		switch {
		case h.lacksReserve(reserve) && d.free > kept/2:
			d.raise(h, h.demand+reserve, d.free-kept/2)
		case h.awaitsGrant && h.ask.WantsReserve && d.free > kept:
			d.raise(h, h.demand+max(reserve, 1), d.free-kept)
		}
	}
}

// news returns the grants that must be sent, and records them as sent.
func (d *division) news(isScarce, isSure bool) map[string]Grant {
	isFull := isSure && d.sum(func(h *holder) int64 { return h.ask.Open }) >= d.limit
	grants := map[string]Grant{}
	for _, h := range d.queue {
		h.grant.IsTight = isScarce && h.grant.Slots <= h.demand && h.charged > 0
		h.grant.Keep = 0
		if h.grant.IsTight {
			h.grant.Keep = min(d.keep, h.grant.Slots)
		}
		h.grant.IsFull = isFull && h.ask.Need > h.grant.Slots
		if h.awaitsGrant || h.grant != h.sent {
			grants[h.name], h.sent, h.awaitsGrant = h.grant, h.grant, false
		}
	}
	return grants
}
