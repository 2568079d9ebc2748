package route

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// A request holds its slot while it travels. So a short one takes several times as much from a far region as from its
// own. That region's requests then find it full and travel too, until all regions are full of each other's requests.
//
// Two rules prevent that. A request waits for its nearer region while that is quicker than the travel. And it takes no
// slot in a busy region (busy.go), as with trunk reservation in a telephone network. Both apply only to requests that can
// queue, and only after a region with working backends was full. So a region without any gets its share elsewhere.

const (
	// holdSamples is the number of requests over which the time in a slot is averaged.
	holdSamples = 16
	// A sample counts up to maxHoldRatio times the mean, so that a rare long poll does not switch the rules off. But it
	// always counts up to jobTime, or an app that mixes jobs with quick calls would seem to have only those.
	maxHoldRatio = 4
	jobTime      = time.Second
	// stuckAfter is the time for which a request expects a slot of a full backend that frees none for this POP.
	stuckAfter = time.Second
)

// travel is what a search has found out about the way from full regions to a farther one.
type travel struct {
	full *Target       // one in the first of those regions, or in the one for which the request should wait
	stay time.Duration // the longest time of that wait; 0 if the request should go on
	cost float64       // the further round trip, as a multiple of a request's time in a near slot
}

// noteHold adds a connection to the mean time for which a slot is held. A race can lose a sample.
func (u *usage) noteHold(held time.Duration) {
	if u.awaitedSince.Load() != 0 {
		u.awaitedSince.Store(0)
	}
	switch mean := u.meanHold.Load(); {
	case held <= 0: // the slot was not used
	case mean == 0:
		u.meanHold.Store(int64(held))
	default:
		counted := min(int64(held), max(maxHoldRatio*mean, int64(jobTime)))
		u.meanHold.Store(mean + (counted-mean)/holdSamples)
	}
}

// expectedHold returns the mean time for which a slot of a full target is held, or 0 if no free one can be expected.
// That is so if the backend hangs, or if streams have all its slots.
func (s *selection) expectedHold(t *Target) time.Duration {
	u := t.Slot.readUsage()
	hold := time.Duration(u.meanHold.Load())
	if hold == 0 || t.hardLimit == 0 || s.unavailable(t.Slot) || s.skips(t) {
		return 0
	}
	now, since := s.now.UnixNano(), u.awaitedSince.Load()
	if isNewWait := since == 0 || now-u.lastAwaited.Load() > int64(stuckAfter); isNewWait {
		since = now
	}
	if s.purpose == toConnect {
		u.awaitedSince.Store(since)
		u.lastAwaited.Store(now)
	}
	if now-since > int64(stuckAfter) {
		return 0
	}
	return hold
}

// weighTravel is called with targets that had no slot for the client, and the further round trip to the next region.
func (s *selection) weighTravel(full []Target, trip time.Duration) {
	if trip < 0 { // the client's region was farther from this POP than the next one is
		s.travel.cost = 0
	}
	if trip <= 0 || s.client.cannotQueue || s.purpose == toRank || s.shares.Peers() == 0 {
		return
	}
	var near *Target
	var slots, freed float64 // freed: during the trip
	for t := range sample(full, s.random) {
		if hold := s.expectedHold(t); hold > 0 {
			near = t
			slots += float64(t.hardLimit)
			freed += float64(t.hardLimit) * float64(trip) / float64(hold)
		}
	}
	if near == nil {
		return
	}
	s.travel.full = cmp.Or(s.travel.full, near)
	s.travel.cost += freed / slots
	// The other requests of the queue count twice, because one that leaves also shortens the waits of those behind it.
	others := max(0, s.waitlist.Length(near.Backend.App)-1)
	if s.travel.stay == 0 && freed > float64(1+2*others) {
		s.travel.full, s.travel.stay = near, trip
	}
}

// staysNear reports whether the request waits for a nearer region, instead of looking at the next one.
func (o *pickOptions) staysNear(t travel) bool { return o.client.waitsForRight && t.stay > 0 }

// explain returns in words what keeps a request from the farther regions of its app, or "" if nothing does.
func (t travel) explain(p *appBackends, now time.Time) string {
	if t.full == nil {
		return ""
	}
	full := t.full.Backend.Region
	var sentences []string
	if t.stay > 0 {
		const text = "A request first waits up to %d ms for a slot in %s, because a farther backend would not be quicker."
		sentences = append(sentences, fmt.Sprintf(text, t.stay.Milliseconds(), full))
	}
	for _, g := range p.groups {
		if g.region != full && g.demand.load.IsBusy(t.cost, now) {
			sentences = append(sentences, fmt.Sprintf("Region %s needs its slots for its own requests, so it takes none that overflow from %s.", g.region, full))
		}
	}
	return strings.Join(sentences, " ")
}
