package shares

import (
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	// claimTopic is that of the notes with claims: the id of a backend and a number.
	claimTopic = "claim"
	// dividesMark is the claim without an id, which shows that a POP divides limits. Its value is a part of the format of reports.
	dividesMark = 3
	// maxClaims is the number of backends for which one report has claims.
	maxClaims = 64
	// claimPeriod is the time after which a claim that is not renewed begins to end. It covers the
	// gaps between the peaks of short requests. While another POP lacks slots, it is reports.Every.
	claimPeriod = time.Second

	// MaxWait is the longest time that a claim takes to settle: a POP that was just lost has to
	// count as silent, and the others have to answer.
	MaxWait = reports.SilentAfter + 500*time.Millisecond
)

// MarkDividing sets the note that shows that this POP divides limits. It is for a report before the first round.
func MarkDividing(notes *reports.OwnNotes) {
	notes.Set(claimTopic, claimNotes(map[string]int64{"": dividesMark}))
}

// Claim renews this POP's claims and tickets, after all calls of Add. homeLoads are its loads on the apps with regional
// queues, and queued are the apps with requests in a queue.
func (d *Division) Claim(homeLoads map[string]regional.Load, queued []string) {
	x := d.x
	x.claimed = d.claimed
	d.renewRoles(homeLoads)
	d.findWaits(queued) // before addClaims resets the counters of missed picks
	d.addClaims()
	d.raisesClaim = raisesClaim(x.sentClaims, d.claims)
	if d.raisesClaim {
		x.ask(d.view.Self, d.now)
	}
	// Without a number, an answer counts only if it was surely made after the claim arrived, see Division.knownUntil.
	answerUntil := x.askedAt.Add(reports.UrgentEvery)
	d.owesAnswer = x.isAsked || d.view.Sender.Last().Before(answerUntil)
	x.isAsked = false
	x.isActive.Store(len(d.claimed) > 1 || d.now.Before(answerUntil))
}

// MustSend reports whether a report has to be sent now: a claim is higher than before, a ticket was drawn or returned,
// or a peer waits for an answer. It needs no lock.
func (d *Division) MustSend() bool {
	return d.raisesClaim || len(d.tickets) != d.x.sentTickets || d.owesAnswer
}

// MovesSlot reports whether an early report would move a slot to a waiting client. It needs no lock.
func (d *Division) MovesSlot() bool {
	lowersClaim := raisesClaim(d.claims, d.x.sentClaims)
	return !slices.Equal(d.waits.own, d.x.sentWaits) || d.waits.yields && lowersClaim
}

// IsClaimed reports whether a POP claims the backend, or this POP did in its last report. A report then answers with
// the backend's count. It needs no lock.
func (d *Division) IsClaimed(backend string) bool {
	return d.claimed[backend] || d.x.sentClaims[backend] > 0
}

// addClaims renews this POP's claims, and adds as many as fit into a report.
func (d *Division) addClaims() {
	var needed, covered []Backend // a claim that the reported count covers can be left out
	for _, b := range d.backends {
		if reported := d.view.Sender.Count(b.ID); d.renewClaim(b, reported) > reported {
			needed = append(needed, b)
		} else {
			covered = append(covered, b)
		}
	}
	for _, b := range append(needed, covered...) {
		if n := d.claim(b); n > 0 && len(d.claims) < maxClaims {
			d.claims[b.ID], d.claimed[b.ID] = n, true
		}
	}
}

// renewClaim updates and returns the claim for a backend. A claim begins when a client finds no
// slot, and lasts while the connections exceed what this POP would get without it.
func (d *Division) renewClaim(b Backend, reported int64) int64 {
	s, own := b.Share, b.Slots.Usage().Open
	if !d.now.Before(s.periodEnd) {
		s.peak, s.lastPeak, s.periodEnd = 0, s.peak, d.now.Add(claimPeriod)
	}
	missed := s.missed.Swap(0)
	left, yields := d.leftByWaits(b)
	d.renewTicket(b, missed > 0, yields)
	usesClaim := s.claim() > 0 && own > min(reported, b.Limit/int64(d.POPs()))
	if missed > 0 || usesClaim {
		s.peak = max(s.peak, min(own+int64(math.Ceil(d.view.SlotsPerClient*float64(missed))), b.Limit))
	}
	if yields && s.claim() > left {
		d.waits.yields = true
		s.peak, s.lastPeak = min(s.peak, left), min(s.lastPeak, left) // so that the claim does not come back by itself
	}
	return d.claim(b)
}

// claim returns the claim that this POP reports for a backend.
func (d *Division) claim(b Backend) int64 { return min(b.Share.claim(), d.left(b)) }

// left returns the slots of a backend that the tickets and the waiting clients of other POPs leave to this one.
func (d *Division) left(b Backend) int64 {
	left, _ := d.leftByWaits(b)
	return min(left, d.leftByTickets(b))
}

// claimNotes returns the claims as notes.
func claimNotes(claims map[string]int64) (notes []reports.Note) {
	for id, n := range claims {
		notes = append(notes, reports.Note{App: id, Text: strconv.FormatInt(n, 10)})
	}
	return notes
}

// claimsIn returns the claims among the notes of a report.
func claimsIn(notes reports.Notes) map[string]int64 {
	claims := map[string]int64{}
	for _, note := range notes[claimTopic] {
		if n, err := strconv.ParseInt(note.Text, 10, 32); err == nil && n > 0 && len(claims) < maxClaims {
			claims[note.App] = n
		}
	}
	return claims
}

// raisesClaim reports whether a claim is higher than before.
func raisesClaim(before, after map[string]int64) bool {
	for id, n := range after {
		if n > before[id] {
			return true
		}
	}
	return false
}
