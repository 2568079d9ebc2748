package shares

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

// Unlimited is the ceiling of a POP that divides no limit.
const Unlimited = math.MaxInt64

// Share is this POP's share of one backend's hard limit. The zero value is an equal share of the free slots.
// Its exported methods are safe for concurrent use and take no lock, except that Retire needs that of the Exchange.
type Share struct {
	settled   atomic.Int64 // count or claim of this POP that all other POPs know
	isDivided atomic.Bool  // ceiling and reach are set; otherwise the free slots are shared equally
	ceiling   atomic.Int64 // connections that this POP may have
	reach     atomic.Int64 // the ceiling that a higher claim could get

	missed      atomic.Int64 // picks that found no slot since the last round
	unqueuedAt  atomic.Int64 // unix ns when a client that cannot queue last asked for the backend
	isContested atomic.Bool
	isAwaited   atomic.Bool

	abstains  atomic.Bool
	inherited atomic.Uint64 // a regional.Inheritance

	// The rest is for Retire and a Division.
	reported       int64 // connections in the last report
	peak, lastPeak int64 // most slots needed in this period and in the one before
	periodEnd      time.Time
	addedAt        time.Time // to a Division
	usedAt         time.Time // when a round last found the backend in use
	settlement     settlement
	turn           turn
	role           regional.Role
}

// Miss records that a client has found no slot. The next round makes a claim for it.
func (s *Share) Miss() { s.missed.Add(1) }

// Missed returns the number of calls of Miss since the last round.
func (s *Share) Missed() int64 { return s.missed.Load() }

// NoteUnqueued records that a client that cannot wait in a queue asks for the backend. This POP then keeps a slot in reserve.
func (s *Share) NoteUnqueued(now time.Time) { s.unqueuedAt.Store(now.UnixNano()) }

// CanRiseAbove reports whether a claim can raise the ceiling above so many connections.
func (s *Share) CanRiseAbove(connections int64) bool {
	return !s.isDivided.Load() || connections < s.reach.Load()
}

// IsContested reports whether the backend is full, and another POP claims more slots than it has.
func (s *Share) IsContested() bool { return s.isContested.Load() }

// IsAwaited reports whether a client of another POP waits for the backend's app.
func (s *Share) IsAwaited() bool { return s.isAwaited.Load() }

// Abstain keeps this POP from taking a slot without a claim, until the next round.
func (s *Share) Abstain() { s.abstains.Store(true) }

// Freeze keeps this POP from taking free slots until the next round has divided the limit.
func (s *Share) Freeze() {
	if !s.isDivided.Load() {
		s.setCeiling(s.settled.Load(), Unlimited)
	}
}

// Retire sets the ceiling of a process that does no more rounds. The peers soon take it for silent, and settle their claims
// without it. They then leave it only its reported connections or an equal share, so it keeps no more of its present ceiling.
func (s *Share) Retire(ceiling, equalShare int64) {
	kept := min(ceiling, max(s.reported, equalShare))
	s.setCeiling(kept, kept)
}

func (s *Share) setCeiling(ceiling, reach int64) {
	s.ceiling.Store(ceiling)
	s.reach.Store(reach)
	s.isDivided.Store(true)
}

func (s *Share) claim() int64 { return max(s.peak, s.lastPeak) }

// isIdle reports whether the share is that of a backend that no POP has used.
func (s *Share) isIdle() bool {
	return s.claim() == 0 && s.settlement.raised == 0 && !s.isDivided.Load() && s.role == regional.Role{}
}

// reset forgets the claim and what the peers know. If freezes is set, no pick finds a free slot, not even during the call.
func (s *Share) reset(freezes bool) {
	s.reported, s.peak, s.lastPeak = 0, 0, 0
	s.settlement, s.turn, s.role = settlement{}, turn{}, regional.Role{}
	s.isContested.Store(false)
	s.isAwaited.Store(false)
	s.settled.Store(0)
	s.missed.Store(0)
	if freezes {
		s.setCeiling(0, Unlimited)
	} else {
		s.isDivided.Store(false)
	}
	s.abstains.Store(false)
	s.inherited.Store(0)
}

// Counts are the hard limit of one backend, and its connections.
type Counts struct{ Limit, Own, OfPeers int64 }

// Ceiling returns how many connections this POP may have with a backend without a further claim. It takes no lock.
func (x *Exchange) Ceiling(s *Share, backend string, c Counts) int64 {
	pops := x.peerCount.Load() + 1
	if pops == 1 {
		return Unlimited
	}
	left := max(0, c.Limit-c.OfPeers) // the counts can be newer than the share
	if s.isDivided.Load() {
		return min(s.ceiling.Load(), left)
	}
	settled := min(s.settled.Load(), left)
	if s.abstains.Load() {
		return settled
	}
	free := left - settled
	if whole := settled + free/pops; c.Own < whole {
		return whole // the remainder does not matter yet
	}
	self := party{inherited: regional.Inheritance(s.inherited.Load()), lacksRank: x.lacksRank.Load()}
	return settled + self.freeShare(free, pops, rankAt(backend, x.rank.Load(), pops))
}
