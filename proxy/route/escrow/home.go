package escrow

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// homeState holds the state of this POP as home of one backend, or as a candidate for it.
type homeState struct {
	*backendState
	candidateSince   time.Time
	granting         bool // it is home; false for a candidate
	pops             map[string]*popState
	ledger           Ledger           // the latest version, as it is sent
	confirmedEntries map[string]Entry // of the latest version that most voters have
	confirmedVersion uint64           // that version
	seq              uint64           // of the last grant sent
}

// popState holds what the home knows about one POP.
type popState struct {
	hasClaimed    bool // in this term; if not, granted is the bound from the ledger that was found
	incarnation   uint64
	claimSeq      uint64
	heardAt       time.Time
	granted       int64 // rights that it has, or may have
	grantNumber   uint64
	gainedAt      time.Time // when it last got more rights
	want          int64
	urgent        bool
	ledgerVersion uint64   // of its copy of the ledger
	ackedSeq      uint64   // Grant.Seq of the latest grant that it received
	keptLedger    Ledger   // its copy of an earlier term's ledger
	roster        []string // see Claim.Roster
	wasMember     bool     // it has been in the roster of the home

	lastGrant   Grant
	lastGrantAt time.Time
}

func newHomeState(b *backendState, now time.Time) *homeState {
	return &homeState{backendState: b, candidateSince: now, pops: map[string]*popState{}, ledger: Ledger{Term: b.term}}
}

// pop returns the state of a POP and creates it if there is none.
func (h *homeState) pop(name string) *popState {
	p := h.pops[name]
	if p == nil {
		p = &popState{}
		h.pops[name] = p
	}
	return p
}

// handleClaim applies a claim from a POP, if this one is home or a candidate. A claim of another
// term makes the POP with the earlier term follow the later one.
func (b *backendState) handleClaim(from string, c *Claim, now time.Time) {
	if c.Term.Compare(b.term) > 0 {
		b.followTerm(c.Term, now)
		return
	}
	h := b.home
	if h == nil {
		if c.Term != b.term { // the sender takes this POP for the home
			b.sendTerm(from)
		}
		return
	}
	if c.Term != b.term { // the sender does not know this term yet
		if p := h.pops[from]; p == nil || now.Sub(p.lastGrantAt) >= resendInterval {
			h.sendGrant(from, now)
		}
		return
	}
	p := h.pop(from)
	switch {
	case c.Seq == 0: // from sendTerm, which does not say what the POP holds
		return
	case c.Life < p.incarnation || c.Life == p.incarnation && c.Seq <= p.claimSeq:
		return
	case c.Life > p.incarnation: // its process has restarted, so its rights have ended
		*p = popState{incarnation: c.Life}
	}
	p.claimSeq, p.heardAt, p.want, p.urgent, p.ledgerVersion, p.ackedSeq = c.Seq, now, c.Want, c.Urgent, c.Version, c.Ack
	if p.roster = c.Roster; c.Version == 0 {
		p.keptLedger = c.Kept
	}
	// A claim that was sent before the last grant arrived does not include the rights in it.
	if !p.hasClaimed || c.Grant == p.grantNumber {
		p.hasClaimed, p.granted = true, c.Held
	}
	h.update(now)
}

// update does what is due: it starts granting, grants rights, updates the ledger and sends grants.
func (h *homeState) update(now time.Time) {
	for name, p := range h.pops {
		p.wasMember = p.wasMember || h.isMember(name)
	}
	if !h.granting {
		h.startGranting(now)
	}
	if h.granting {
		if h.confirmLedger(now) {
			h.becomeCandidate(now)
			return
		}
		h.grantFree(now)
		h.updateLedger(now)
	}
	for _, name := range h.popNames() {
		h.sendGrantIfChanged(name, now)
	}
}

// popNames returns the POPs that are in the roster or may have rights, sorted.
func (h *homeState) popNames() []string {
	names := map[string]bool{h.parent.self: true}
	for name := range h.pops {
		names[name] = true
	}
	for name := range h.parent.inRoster {
		names[name] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// startGranting makes a candidate the home once it knows how many rights every POP has, or at most
// has. Until then it changes nothing.
func (h *homeState) startGranting(now time.Time) {
	waited := now.Sub(h.candidateSince) >= Lease
	var latest Ledger
	known := map[string]bool{h.parent.self: true}
	for name := range h.parent.inRoster {
		known[name] = true
	}
	for _, p := range h.pops {
		for _, name := range p.roster {
			known[name] = true
		}
		if p.keptLedger.isLaterThan(latest) {
			latest = p.keptLedger
		}
	}
	entries := map[string]Entry{}
	voters, heardVoters, leftVoters := 0, 0, 0
	for name, e := range latest.Entries {
		if hasLeft := waited && !known[name]; hasLeft {
			if e.Voter != 0 {
				leftVoters++
			}
			continue
		}
		known[name] = true
		entries[name] = e
		if e.Voter != 0 {
			voters++
			if p := h.pops[name]; p != nil && p.hasClaimed && p.incarnation == e.Voter {
				heardVoters++
			}
		}
	}
	allClaimed := h.parent.mesh.Met
	for name := range known {
		p := h.pops[name]
		allClaimed = allClaimed && p != nil && p.hasClaimed
	}
	majority := 2*heardVoters > voters
	// Voters that have left may have recorded a later ledger, with more rights for a POP that is silent now.
	boundsSilentPOPs := waited && 2*heardVoters > voters+leftVoters
	switch {
	case allClaimed && !majority: // no majority of the old voters is left, but all POPs have answered: start with one voter
		entries = map[string]Entry{h.parent.self: {Voter: h.parent.incarnation}}
	case !allClaimed && !boundsSilentPOPs:
		return
	}
	h.granting = true
	for name := range known {
		p, e := h.pop(name), entries[name]
		if p.hasClaimed {
			e.Bound, e.Life = p.granted+h.reserve(), p.incarnation
		} else {
			p.granted, p.heardAt = e.Bound, now
		}
		entries[name] = e
	}
	h.ledger = Ledger{Term: h.term, Version: 1, Entries: entries}
}

// reserve returns how many rights the ledger allows a POP beyond those that it needs, so that most
// grants need no new version of the ledger.
func (h *homeState) reserve() int64 { return max(2, h.Limit/20) }

// confirmLedger checks whether most voters have the latest version of the ledger. It returns true
// if so many have restarted or left that most never will. This POP must then start a new term.
func (h *homeState) confirmLedger(now time.Time) (lost bool) {
	if h.confirmedVersion == h.ledger.Version {
		return false
	}
	voters, confirmed, lostVoters := 0, 0, 0
	for name, e := range h.ledger.Entries {
		if e.Voter == 0 {
			continue
		}
		voters++
		p := h.pop(name)
		switch {
		case p.hasClaimed && p.incarnation == e.Voter && p.ledgerVersion >= h.ledger.Version:
			confirmed++
		case p.hasClaimed && p.incarnation > e.Voter, h.hasLeft(name, p, now):
			lostVoters++
		}
	}
	if 2*confirmed > voters {
		h.confirmedVersion, h.confirmedEntries = h.ledger.Version, h.ledger.Entries
		return false
	}
	return 2*lostVoters >= voters
}

// freeRights returns how many rights no POP has. It is negative if the limit is exceeded.
func (h *homeState) freeRights() int64 {
	free := h.Limit
	for _, p := range h.pops {
		free -= p.granted
	}
	return free
}

// allowedRights returns how many rights the ledger allows a POP. A next home may find either the confirmed
// version or the latest, so the lower bound of the two counts.
func (h *homeState) allowedRights(name string) int64 {
	a, b := h.confirmedEntries[name], h.ledger.Entries[name]
	if incarnation := h.pops[name].incarnation; a.Life != incarnation || b.Life != incarnation {
		return 0
	}
	return min(a.Bound, b.Bound)
}

// missingUrgent returns how many rights are missing at POPs, except p, with clients that have no
// other backend.
func (h *homeState) missingUrgent(p *popState) (missing int64) {
	for name, other := range h.pops {
		if other != p && other.hasClaimed && other.urgent && h.isMember(name) {
			missing += max(0, other.want-other.granted)
		}
	}
	return missing
}

// grantFree grants free rights, first to POPs with clients that have no other backend, and in
// equal shares. POPs that are not in the roster get none: they would count as gone as soon as
// they are silent.
func (h *homeState) grantFree(now time.Time) {
	for _, urgent := range []bool{true, false} {
		var receivers []string
		for name, p := range h.pops {
			yields := p.lastGrant.Short && now.Sub(p.gainedAt) < turnEvery
			if p.hasClaimed && h.isMember(name) && p.urgent == urgent && !yields && h.missingRights(name) > 0 {
				receivers = append(receivers, name)
			}
		}
		slices.SortFunc(receivers, func(a, b string) int {
			return cmp.Or(cmp.Compare(h.missingRights(a), h.missingRights(b)), cmp.Compare(a, b))
		})
		free := h.freeRights()
		if !urgent {
			free -= h.missingUrgent(nil) // reserved for POPs that must wait for the next version of the ledger
		}
		if free < int64(len(receivers)) { // they take turns
			slices.SortStableFunc(receivers, func(a, b string) int { return h.pops[a].gainedAt.Compare(h.pops[b].gainedAt) })
		}
		for i, name := range receivers {
			p, remaining := h.pops[name], int64(len(receivers)-i)
			n := min(h.missingRights(name), (free+remaining-1)/remaining, free)
			if n <= 0 {
				break
			}
			p.granted, p.gainedAt = p.granted+n, now
			p.grantNumber++
			free -= n
		}
	}
}

// missingRights returns how many more rights a POP can use now.
func (h *homeState) missingRights(name string) int64 {
	p := h.pops[name]
	return min(p.want, h.allowedRights(name)) - p.granted
}

// updateLedger creates the next version of the ledger if something has changed and the last version
// is confirmed. At most one voter is added or removed at a time, so that any majority before
// and any majority after have a voter in common.
func (h *homeState) updateLedger(now time.Time) {
	if h.confirmedVersion != h.ledger.Version {
		return
	}
	next := maps.Clone(h.ledger.Entries)
	free := max(0, h.freeRights())
	for name, p := range h.pops {
		e := next[name]
		if !p.hasClaimed {
			e.Bound = p.granted
		} else {
			need := max(p.granted, min(p.want, p.granted+free))
			if e.Life != p.incarnation || e.Bound < need+h.reserve()/2 || e.Bound > need+3*h.reserve() {
				e.Bound, e.Life = need+h.reserve(), p.incarnation
			}
		}
		next[name] = e
	}
	if name, voter, due := h.nextVoterChange(now); due {
		e := next[name]
		e.Voter = voter
		next[name] = e
	}
	for name, p := range h.pops {
		if next[name].Voter == 0 && h.hasLeft(name, p, now) {
			delete(h.pops, name)
			delete(next, name)
		}
	}
	if !maps.Equal(next, h.ledger.Entries) {
		h.ledger = Ledger{Term: h.term, Version: h.ledger.Version + 1, Entries: next}
		h.confirmLedger(now)
	}
}

// nextVoterChange returns the next POP to add as voter, or to remove (voter 0). due is false if
// there is none. POPs that have restarted or are not in the roster are removed first.
func (h *homeState) nextVoterChange(now time.Time) (name string, voter uint64, due bool) {
	for _, name := range slices.Sorted(maps.Keys(h.pops)) {
		p, e := h.pops[name], h.ledger.Entries[name]
		restarted := p.hasClaimed && p.incarnation != e.Voter
		if e.Voter != 0 && (restarted || !h.isMember(name)) {
			return name, 0, true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(h.pops)) {
		p, e := h.pops[name], h.ledger.Entries[name]
		if e.Voter == 0 && p.hasClaimed && h.isMember(name) && now.Sub(p.heardAt) < Lease && p.ledgerVersion >= 1 {
			return name, p.incarnation, true
		}
	}
	return "", 0, false
}

// isMember reports whether a POP is a member of the mesh.
func (h *homeState) isMember(name string) bool {
	return name == h.parent.self || h.parent.inRoster[name]
}

// hasLeft reports whether a POP has left for good: it is not in the roster and has been silent for a Lease. If it
// never was in the roster, it may have joined while this POP was cut off, so no other member may know it either.
func (h *homeState) hasLeft(name string, p *popState, now time.Time) bool {
	if h.isMember(name) || now.Sub(p.heardAt) < Lease {
		return false
	}
	return p.wasMember || !h.isKnownToMembers(name)
}

func (h *homeState) isKnownToMembers(name string) bool {
	for member, p := range h.pops {
		if h.isMember(member) && slices.Contains(p.roster, name) {
			return true
		}
	}
	return false
}

// sendGrantIfChanged sends a POP the current grant if it may not have that yet.
func (h *homeState) sendGrantIfChanged(name string, now time.Time) {
	p := h.pop(name)
	g := h.newGrant(p, now)
	last := &p.lastGrant
	unchanged := last.Seq > 0 && g.Life == last.Life && g.Number == last.Number && g.Limit == last.Limit && g.Version == last.Version &&
		g.Short == last.Short && g.Tight == last.Tight && (g.Some == last.Some || p.want <= p.granted)
	// A silent POP may have restarted and wait for a grant.
	if upToDate := p.hasClaimed && p.ackedSeq == last.Seq && now.Sub(p.heardAt) < 2*refreshInterval; unchanged && (upToDate || now.Sub(p.lastGrantAt) < resendInterval) {
		return
	}
	h.sendGrant(name, now)
}

// sendGrant sends a POP the current grant.
func (h *homeState) sendGrant(name string, now time.Time) {
	p := h.pop(name)
	g := h.newGrant(p, now)
	h.seq++
	g.Seq = h.seq
	p.lastGrant, p.lastGrantAt = g, now
	h.parent.enqueue(Message{To: name, Grant: &g})
}

// newGrant returns the current grant of a POP, without Seq. It contains the ledger if the POP has
// an earlier version.
func (h *homeState) newGrant(p *popState, now time.Time) Grant {
	g := Grant{Backend: h.id, Term: h.term, Life: p.incarnation, Number: p.grantNumber, Rights: p.granted, Limit: h.Limit, Version: h.ledger.Version}
	if p.ledgerVersion < h.ledger.Version {
		g.Entries = h.ledger.Entries
	}
	if !h.granting {
		return g
	}
	free := h.freeRights()
	g.Some = free > 0
	g.Tight = h.missingUrgent(p) > max(0, free)
	g.Short = h.Limit > 0 && (free < 0 || g.Tight && h.mustYield(p, now))
	return g
}

// mustYield reports whether p has had its turn, and clients wait at a POP that has no rights, clearly fewer, or
// no new ones for turnEvery. A POP with a queue uses each right again at once, so it never has an unused one to give back.
func (h *homeState) mustYield(p *popState, now time.Time) bool {
	if p.granted == 0 || now.Sub(p.gainedAt) < turnTime {
		return false
	}
	for name, other := range h.pops {
		waits := other.urgent && h.isMember(name) && h.missingRights(name) > 0 && now.Sub(other.heardAt) < refreshInterval+resendInterval
		if waits && other != p && (other.granted < max(1, p.granted-1) || now.Sub(other.gainedAt) >= turnEvery) {
			return true
		}
	}
	return false
}
