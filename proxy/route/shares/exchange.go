package shares

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Router gives an Exchange the shares of this POP.
type Router interface {
	// Share returns the share of a backend, or nil if this POP does not know the backend.
	Share(backend string) *Share
}

// Exchange holds what this POP and its peers have told each other about their shares. Methods that take no lock say so,
// and picks may call those at any time. For all others, and those of a Division, the caller must hold the lock of the reports.Peers.
type Exchange struct {
	Unheard Unheard

	peerCount atomic.Int64 // 0 if limits are not divided
	rank      atomic.Int64 // of this POP's name
	lacksRank atomic.Bool  // see resizeTime
	isActive  atomic.Bool

	router Router
	peers  map[string]*peer

	question int64     // the latest of this POP, or 0
	isAsked  bool      // another POP has a new question
	askedAt  time.Time // when another POP last raised a claim without a question

	// Of the last round.
	pops      int             // see Division.POPs
	resizedAt time.Time       // when that number last changed
	claimed   map[string]bool // backends that a POP claimed
	unidle    []string        // backends whose share was not idle
	hasWaits  bool            // clients of this POP waited

	// Of the last report.
	sentClaims  map[string]int64
	sentTickets int
	sentWaits   []string
}

// peer is another POP, with the notes of its last report decoded.
type peer struct {
	*reports.Peer
	claims     map[string]int64         // by backend
	tickets    map[string]ticket        // by backend
	rises      map[string]rise          // by backend
	waitsSince map[string]time.Time     // by app
	homeLoads  map[string]regional.Load // by app
	dialogue   dialogue
}

// NewExchange returns an exchange that divides no limit before its first round.
func NewExchange(router Router) *Exchange {
	return &Exchange{router: router, peers: map[string]*peer{}}
}

// Peers returns the number of other POPs with which this one divides limits. It takes no lock.
func (x *Exchange) Peers() int64 { return x.peerCount.Load() }

// Divides reports whether this POP divides limits with all others, or is about to. It takes no lock.
func (x *Exchange) Divides(now time.Time) bool { return x.Peers() > 0 || x.Unheard.IsAwaited(now) }

// IsActive reports whether there are claims, or an answer is due. Rounds must then go on even without clients. It takes no lock.
func (x *Exchange) IsActive() bool { return x.isActive.Load() }

// IsClaimed reports whether any POP claimed the backend in the last round.
func (x *Exchange) IsClaimed(backend string) bool { return x.claimed[backend] }

// News has the reasons for which a peer's report makes the next round urgent.
type News struct {
	NeedsAnswer bool // the peer waits for this POP's next report
	HasWaits    bool // clients of the peer or of this POP wait, so a slot may have to move
}

// Learn applies the claims, tickets, questions and answers of a report. Call it between reports.Peers.Accept and Apply.
// homeLoads are the report's loads on the apps with regional queues.
func (x *Exchange) Learn(sender *reports.Peer, r reports.Report, homeLoads map[string]regional.Load, now time.Time) News {
	p := x.peers[sender.Name]
	if p == nil || p.Peer != sender {
		p = &peer{Peer: sender, rises: map[string]rise{}}
		x.peers[sender.Name] = p
	}
	needsAnswer := x.learnClaims(p, r.Notes, now)
	p.waitsSince, p.tickets, p.homeLoads = waitsIn(r.Notes, p.waitsSince, now), ticketsIn(r.Notes), homeLoads
	if x.Peers() > 0 {
		p.noteRises(r, now)
	}
	if !r.Whole {
		x.freezeKeptSlots(p, r.Counts)
	}
	return News{NeedsAnswer: needsAnswer, HasWaits: x.hasWaits || len(p.waitsSince) > 0}
}

// learnClaims applies a peer's claims, question and answers, and reports whether the peer needs an answer.
func (x *Exchange) learnClaims(p *peer, notes reports.Notes, now time.Time) (needsAnswer bool) {
	before := p.claims
	p.claims = claimsIn(notes)
	switch asks := p.dialogue.learn(notes, x.question); {
	case asks:
		x.isAsked = true
	case raisesClaim(before, p.claims), p.IsExpired && len(p.claims) > 0:
		x.askedAt = now
	default:
		return false
	}
	x.isActive.Store(true)
	return true
}

// freezeKeptSlots freezes the shares at which a peer has closed connections but still claims their slots. Those are not free.
func (x *Exchange) freezeKeptSlots(p *peer, counts map[string]int64) {
	for id, n := range counts {
		if max(n, 0) >= min(p.Counts[id], p.claims[id]) {
			continue
		}
		if share := x.router.Share(id); share != nil {
			share.Freeze()
		}
	}
}

// Forget removes a peer that reports.Peers no longer has.
func (x *Exchange) Forget(name string) { delete(x.peers, name) }

// currentPeers returns the peers whose reports have not expired, sorted by name.
func (x *Exchange) currentPeers(now time.Time) (current []*peer) {
	for _, p := range x.peers {
		if !p.IsExpired && now.Sub(p.At) <= reports.Lifetime {
			current = append(current, p)
		}
	}
	slices.SortFunc(current, func(a, b *peer) int { return strings.Compare(a.Name, b.Name) })
	return current
}

// Stop makes picks keep their ceilings beside so many peers, although no round follows.
func (x *Exchange) Stop(peers int64) { x.peerCount.Store(peers) }
