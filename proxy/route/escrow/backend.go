package escrow

import "time"

const (
	resendInterval  = 500 * time.Millisecond // until an unacknowledged message is sent again
	refreshInterval = 2 * time.Second        // until an unchanged claim is sent again
	turnTime        = 500 * time.Millisecond // for which a POP keeps new rights although others wait
	turnEvery       = 2 * time.Second        // for a POP that has its share, because streams may fill that
	// deposedBackoff is the time for which a POP does not become home again after a POP that it
	// cannot reach has replaced it. Otherwise the two would replace each other for ever. It is
	// longer than a candidate waits.
	deposedBackoff = 2 * Lease
	// forgetAfter is the time for which a backend without limit and rights is remembered. No
	// message is under way for longer.
	forgetAfter = time.Hour
)

// backendState is this POP's state for one backend: its rights, its copy of the home's ledger and,
// if this POP is the home, the home's state.
type backendState struct {
	parent *Rights
	id     string
	Demand

	term        Term   // the latest that this POP knows
	grantNumber uint64 // of the rights, in this term
	rights      int64
	keptLedger  Ledger

	ackedSeq  uint64 // Seq of the latest grant of this term
	lastGrant Grant  // the grant with that Seq
	holding   bool   // rights of connections that end must not be used again

	lastClaim   Claim
	lastClaimAt time.Time
	idleSince   time.Time // when it was first seen without a limit and a right; zero if it has one of them

	home          *homeState // nil if this POP is not home
	notHomeBefore time.Time
}

// setDemand sets what this POP needs of the backend.
func (b *backendState) setDemand(d Demand) {
	if d.Slots != b.Slots {
		// The backend was deleted and added again. That happens only while this POP has no connections
		// with it, so no right is in use.
		b.rights = 0
		d.Slots.Hold(b.holding)
		d.Slots.Offer(b.lastGrant.Some)
	}
	b.Demand = d
	b.updateHold()
}

// updateHold withholds the rights of connections that end if the home asks for them, or if the limit may be
// exceeded because the home does not know of a lower limit yet.
func (b *backendState) updateHold() {
	holding := b.Limit > 0 && (b.lastGrant.Short || b.lastGrant.Limit > b.Limit)
	if holding != b.holding {
		b.holding = holding
		b.Slots.Hold(holding)
	}
}

// giveBackUnused gives back the rights of ended connections that are withheld, and unused ones
// beyond spareTarget.
func (b *backendState) giveBackUnused() {
	b.rights -= b.Slots.Ended()
	keep, spare := b.spareTarget(), b.Slots.Spare()
	if spare > 2*keep || spare > keep && (b.holding || b.lastGrant.Tight) {
		b.rights -= b.Slots.GiveBack(spare - keep)
	}
}

// spareTarget returns how many unused rights this POP should have.
func (b *backendState) spareTarget() int64 {
	switch {
	case b.Limit == 0 || b.holding:
		return 0
	case b.lastGrant.Tight || b.Urgent: // other POPs wait for the unused rights
		return b.Waiting
	}
	return b.Spare + b.Waiting
}

// heldRights returns how many rights count against the limit as this POP's. Connections from before
// there was a limit count too.
func (b *backendState) heldRights() int64 { return b.rights + max(0, -b.Slots.Spare()) }

// wantedRights returns how many rights to ask the home for, or 0 to ask for none. It asks once half of the
// unused rights are taken.
func (b *backendState) wantedRights() int64 {
	if b.holding && b.lastGrant.Tight && b.Urgent { // for its next turn, in case none of its connections ends
		return b.heldRights() + 1
	}
	spare, target := max(0, b.Slots.Spare()), b.spareTarget()
	if 2*spare > target || target == 0 {
		return 0
	}
	return b.heldRights() - spare + target
}

// sendClaim sends the home a claim if something has changed or the last one is older than
// refreshInterval.
func (b *backendState) sendClaim(now time.Time) {
	if b.term.N == 0 || b.term.Home == "" {
		return
	}
	b.giveBackUnused()
	c := Claim{
		Backend: b.id, Term: b.term, Life: b.parent.incarnation, Grant: b.grantNumber, Ack: b.ackedSeq, Held: b.heldRights(), Want: b.wantedRights(),
		Urgent: b.Urgent, Version: b.ledgerVersion(), Roster: b.parent.silent,
	}
	if c.Version == 0 {
		c.Kept, c.Roster = b.keptLedger, b.parent.mesh.Roster
	}
	if c.isRepeat(b.lastClaim) && now.Sub(b.lastClaimAt) < refreshInterval {
		return
	}
	b.parent.seq++
	c.Seq = b.parent.seq
	b.lastClaim, b.lastClaimAt = c, now
	b.parent.enqueue(Message{To: b.term.Home, Claim: &c})
}

// isRepeat reports whether c contains nothing new for the home since the last claim.
func (c *Claim) isRepeat(last Claim) bool {
	return c.Term == last.Term && c.Grant == last.Grant && c.Ack == last.Ack && c.Held == last.Held && c.Want == last.Want && c.Urgent == last.Urgent &&
		c.Version == last.Version && !c.Kept.isLaterThan(last.Kept)
}

// ledgerVersion returns the version of this POP's copy of the current term's ledger, or 0 if it
// has none.
func (b *backendState) ledgerVersion() uint64 {
	if b.keptLedger.Term != b.term {
		return 0
	}
	return b.keptLedger.Version
}

// followTerm changes to a later term. If this POP was home, it no longer is. Messages of earlier
// terms have no effect from now on.
func (b *backendState) followTerm(t Term, now time.Time) {
	if b.home != nil {
		b.home = nil
		if !b.parent.hasHomeRestarted(t) && !b.parent.isHomeAlive(t) {
			b.notHomeBefore = now.Add(deposedBackoff)
		}
	}
	b.startTerm(t)
}

// startTerm sets the term and resets what belongs to the one before. It keeps the rights.
func (b *backendState) startTerm(t Term) {
	b.term, b.grantNumber, b.ackedSeq, b.lastGrant.Some, b.lastGrant.Tight = t, 0, 0, false, false
	b.Slots.Offer(false)
}

// handleGrant applies a grant from a home. It ignores grants of earlier terms, but tells their
// sender of the later one.
func (b *backendState) handleGrant(from string, g *Grant, now time.Time) {
	if g.Term.Home != from {
		return
	}
	switch c := g.Term.Compare(b.term); {
	case c < 0: // the sender does not know that it was replaced
		b.sendTerm(from)
		return
	case c > 0:
		b.followTerm(g.Term, now)
	}
	if g.Version > b.ledgerVersion() && g.Entries != nil {
		b.keptLedger = Ledger{Term: g.Term, Version: g.Version, Entries: g.Entries}
	}
	if g.Life == b.parent.incarnation && g.Number > b.grantNumber {
		b.grantNumber = g.Number
		b.giveBackUnused()
		b.Slots.AddRights(g.Rights - b.rights)
		b.rights = g.Rights
	}
	if g.Seq > b.ackedSeq {
		b.ackedSeq, b.lastGrant = g.Seq, *g
		b.Slots.Offer(g.Some)
		b.updateHold()
	}
	b.sendClaim(now)
}

// sendTerm sends the current term to a POP, which then follows it.
func (b *backendState) sendTerm(to string) {
	b.parent.enqueue(Message{To: to, Claim: &Claim{Backend: b.id, Term: b.term, Life: b.parent.incarnation}})
}

// tick does what is due: it gives back rights, becomes a candidate, and sends messages.
func (b *backendState) tick(now time.Time) {
	b.giveBackUnused()
	if b.home == nil && b.shouldBeCandidate(now) {
		b.becomeCandidate(now)
	}
	b.sendClaim(now)
	if b.home != nil {
		b.home.update(now)
	}
}

// becomeCandidate starts a new term with this POP as candidate for home.
func (b *backendState) becomeCandidate(now time.Time) {
	b.startTerm(Term{N: b.term.N + 1, Life: b.parent.incarnation, Home: b.parent.self})
	b.home = newHomeState(b, now)
	b.sendClaim(now)
	b.home.update(now)
}

// shouldBeCandidate reports whether this POP should become home: the backend has a limit but no
// home that is alive, and of the POPs that are alive this one ranks first.
func (b *backendState) shouldBeCandidate(now time.Time) bool {
	if !b.parent.mesh.Met || now.Before(b.notHomeBefore) || b.Limit == 0 {
		return false
	}
	return (b.term.Home == b.parent.self || !b.parent.isHomeAlive(b.term)) && b.parent.ranksFirst(b.id)
}

// updateIdleSince updates idleSince and returns it.
func (b *backendState) updateIdleSince(now time.Time) time.Time {
	if b.Limit > 0 || b.heldRights() > 0 {
		b.idleSince = time.Time{}
	} else if b.idleSince.IsZero() {
		b.idleSince = now
	}
	return b.idleSince
}
