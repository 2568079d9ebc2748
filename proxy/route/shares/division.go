package shares

import (
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Backend is a backend that this POP uses, or that a peer claims.
type Backend struct {
	ID, App string
	Region  geo.Region
	Limit   int64 // 0 if it has no hard limit, or if this POP lacks its row
	Share   *Share
	Slots   Slots
}

// Slots counts the connections with one backend. Picks change the counts during a round.
type Slots interface {
	Usage() Usage
	// Rate returns how many connections per second this POP opens.
	Rate() float64
}

// Usage counts the connections with one backend.
type Usage struct {
	Open    int64 // by this POP
	Opened  int64 // by this POP, ever
	OfPeers int64 // as last reported
}

// View is the input of a round.
type View struct {
	Self    string
	Divides bool            // each report goes to all peers at once, and limits are not strict
	Sender  *reports.Sender // of this POP's reports

	// SlotsPerClient is the number of slots that a waiting client needs, at most 1. Short requests take turns on one.
	SlotsPerClient float64
}

// Division is one round, in which this POP renews its claims and ceilings.
type Division struct {
	x    *Exchange
	view View
	now  time.Time

	divides    bool      // this POP and all peers make claims
	peers      []*peer   // by name; empty if limits are not divided
	self       int       // index of this POP among them
	knownUntil time.Time // all but the silent peers seem to have this POP's reports up to this time
	hasSilent  bool
	first      firstReports

	backends []Backend       // whose limit is divided
	claimed  map[string]bool // backends that a POP claims
	waits    waits

	// For this POP's next report.
	claims           map[string]int64
	raisesClaim      bool
	owesAnswer       bool
	tickets, answers []reports.Note
}

// Begin starts a round. Limits are not divided if a peer makes no claims: it would take the slots that the others leave for it, and more.
func (x *Exchange) Begin(v View, now time.Time) *Division {
	d := &Division{x: x, view: v, now: now}
	if v.Divides {
		peers := x.currentPeers(now)
		d.claims, d.answers = map[string]int64{"": dividesMark}, x.answers()
		if !slices.ContainsFunc(peers, func(p *peer) bool { return p.claims[""] == 0 }) {
			d.setPeers(peers)
		}
	}
	d.first = x.Unheard.check(x.peers, now)
	if d.first == someLacking {
		d.knownUntil = time.Time{}
	}
	return d
}

func (d *Division) setPeers(peers []*peer) {
	d.divides, d.peers, d.knownUntil, d.claimed = true, peers, d.now, map[string]bool{}
	for _, p := range peers {
		if p.Name < d.view.Self {
			d.self++
		}
		for id := range p.claims {
			d.claimed[id] = true
		}
		if p.IsSilent(d.now) {
			d.hasSilent = true
		} else if known := p.At.Add(-p.Delay - reports.UrgentEvery/2); known.Before(d.knownUntil) {
			d.knownUntil = known
		}
	}
}

// POPs returns the number of POPs that divide the limits, this one included. It is 0 if a POP does not divide them.
func (d *Division) POPs() int {
	if !d.divides {
		return 0
	}
	return len(d.peers) + 1
}

// HasPeers reports whether this POP divides the limits with at least one other.
func (d *Division) HasPeers() bool { return len(d.peers) > 0 }

// Wanted returns the backends that the round needs even if this POP does not use them: those that are claimed, and those
// whose share is not idle or may be frozen.
func (d *Division) Wanted() []string {
	ids := slices.Clone(d.x.unidle)
	ids = slices.AppendSeq(ids, maps.Keys(d.claimed))
	return slices.AppendSeq(ids, maps.Keys(d.x.claimed))
}

// Add adds a backend, which may be repeated. If its limit is not divided, it resets the share, or freezes it if a peer has a claim.
func (d *Division) Add(b Backend) {
	if b.Limit == 0 || len(d.peers) == 0 {
		b.Share.reset(d.claimed[b.ID]) // an answer must still hold when this POP learns the limit
	} else if !b.Share.addedAt.Equal(d.now) {
		b.Share.addedAt = d.now
		d.backends = append(d.backends, b)
	}
}

// Backends returns the added backends whose limit is divided. It needs no lock.
func (d *Division) Backends() []Backend { return d.backends }

// SetCeilings ends a round after which no report is sent.
func (d *Division) SetCeilings() { d.setCeilings() }

// Send ends a round after which a report is sent. The Sender must have the counts of that report already. Send adds those
// that an answer needs to both, and sets the notes of this package.
func (d *Division) Send(counts map[string]int64, notes *reports.OwnNotes) {
	x, sender := d.x, d.view.Sender
	x.sentClaims, x.sentTickets, x.sentWaits = d.claims, len(d.tickets), d.waits.own
	question := d.setCeilings()
	for _, b := range d.backends { // picks have used the old ceilings until now, and an answer must count them
		if n := b.Slots.Usage().Open; d.claimed[b.ID] && n > sender.Count(b.ID) {
			counts[b.ID] = n
			sender.SetCount(b.ID, n, d.now)
		}
	}
	notes.Set(ticketTopic, d.tickets)
	notes.Set(claimTopic, claimNotes(d.claims))
	notes.Set(questionTopic, question)
	notes.Set(answerTopic, d.answers)
	notes.Set(waitTopic, waitNotes(d.waits.own))
}

// setCeilings derives the ceilings from what this POP has reported. It returns the note of an open question.
func (d *Division) setCeilings() (question []reports.Note) {
	x := d.x
	if x.pops != d.POPs() {
		x.pops, x.resizedAt = d.POPs(), d.now
	}
	x.lacksRank.Store(d.now.Sub(x.resizedAt) < resizeTime)
	question = d.settle()
	x.unidle = x.unidle[:0]
	for _, b := range d.backends {
		d.setCeiling(b)
		if !b.Share.isIdle() {
			x.unidle = append(x.unidle, b.ID)
		}
	}
	x.hasWaits = len(d.waits.own) > 0
	x.rank.Store(int64(d.self))
	x.peerCount.Store(int64(len(d.peers)))
	if d.first == allHere {
		x.Unheard.end()
	}
	return question
}

// setCeiling divides the backend's limit if a POP claims slots or is silent.
func (d *Division) setCeiling(b Backend) {
	s, limit, usage := b.Share, b.Limit, b.Slots.Usage()
	s.isContested.Store(usage.Open+usage.OfPeers >= limit &&
		slices.ContainsFunc(d.peers, func(p *peer) bool { return p.claims[b.ID] > p.Counts[b.ID] }))
	s.isAwaited.Store(d.waits.ofPeers[b.App])
	self, ranks, abstains := d.ownRank(b), d.homeRanksAt(b), s.role.Abstains(d.now)
	s.abstains.Store(abstains)
	s.inherited.Store(uint64(ranks.inheritedBy(self)))
	if !d.claimed[b.ID] && !d.hasSilent {
		s.isDivided.Store(false)
		return
	}
	parties, beforeRises, wanted := make([]party, d.POPs()), make([]int64, d.POPs()), s.claim()
	for i, p := range d.peers {
		rank := d.peerRank(b, i)
		parties[rank], beforeRises[rank] = d.partyOf(p, b), p.countBeforeRise(b.ID, d.now)
		parties[rank].inherited = ranks.inheritedBy(rank)
		wanted += parties[rank].wanted
	}
	left := d.left(b)
	parties[self] = party{wanted: s.settled.Load(), abstains: abstains, inherited: ranks.inheritedBy(self), lacksRank: d.x.lacksRank.Load()}
	ceiling := min(divide(limit, parties, self), leftByRises(limit, parties, beforeRises, self), left)
	parties[self].wanted = limit
	s.setCeiling(ceiling, min(divide(limit, parties, self), left))
	if soon := d.now.Add(reports.Every); wanted > limit && soon.Before(s.periodEnd) {
		s.periodEnd = soon
	}
}

func (d *Division) ownRank(b Backend) int { return int(rankAt(b.ID, int64(d.self), int64(d.POPs()))) }

// peerRank returns the rank of d.peers[i] at a backend.
func (d *Division) peerRank(b Backend, i int) int {
	if i >= d.self {
		i++
	}
	return int(rankAt(b.ID, int64(i), int64(d.POPs())))
}

// partyOf returns a peer's part in the division of a limit. A silent POP may be claiming slots behind a partition, so it
// keeps its share until its report expires. One that abstains has none, so a cut between regions costs a home no slot.
func (d *Division) partyOf(p *peer, b Backend) party {
	open := p.Counts[b.ID]
	wanted := max(open, min(p.claims[b.ID], b.Limit))
	if p.IsSilent(d.now) && !d.abstains(p, b) {
		wanted += b.Limit / int64(d.POPs())
	}
	return party{open: open, wanted: wanted}
}
