package regional

import (
	"math"
	"time"
)

// A wait counts more than travel, because a waiting request also delays those that come later. There are more of those
// if the region's load is high. And the more slots it has, the surer a queue means overload. So a wait counts
// waitWeight times the load times the square root of the slots. The model in package queue has set these numbers.
const (
	waitWeight     = 1.6
	maxWeighedLoad = 1.5 // requests for each slot
)

const (
	// handOver is the time within which a POP gets an unused slot from another one of its region.
	handOver = 100 * time.Millisecond
	// A guest returns after minStay, because another region may have an idle worker by then. Each request before it adds
	// stayPerPlace, so that a long queue does not travel back and forth all the time.
	minStay      = 2 * time.Second
	stayPerPlace = 100 * time.Millisecond
	// maxWait limits an expected wait, so that it cannot overflow.
	maxWait = 24 * time.Hour
)

// Request is a request that may become a guest, during one pick.
type Request struct {
	Waited time.Duration // since it first looked for a backend
	Left   time.Duration // until its deadline
	Ahead  int           // requests that wait before it at its POP

	canStay, canLeave  bool
	stayCost, bestCost float64 // seconds
	best               Outlook
}

// Reset forgets the regions that were considered. r may be nil.
func (r *Request) Reset() {
	if r != nil {
		r.canStay, r.canLeave = false, false
	}
}

// Stay records that the request can wait for its own region, in which it has got no slot. unused is the number of slots
// there that are in the shares of other POPs.
func (r *Request) Stay(own Outlook, unused int64) {
	if r.Waited < handOver {
		own.requests -= float64(unused)
	}
	if own.slots > 0 {
		r.canStay, r.stayCost = true, r.waitCost(own)
	}
}

// Consider offers a far region to the request, and reports whether that is the best one so far.
func (r *Request) Consider(far Outlook) bool {
	const tieBreak = 1e-3 // the emptier of two regions with room
	cost := far.trip.Seconds() + r.waitCost(far) + tieBreak*far.requests/far.slots
	if r.canLeave && r.bestCost <= cost {
		return false
	}
	r.canLeave, r.best, r.bestCost = true, far, cost
	return true
}

// CanTravel reports whether the request has the time for a round trip.
func (r *Request) CanTravel(trip time.Duration) bool { return r.Left > trip }

// wait returns the expected time until the request has a slot. The mean time in a slot lags when requests become longer
// or hang, so it counts as at least half the time that this one has waited.
func (r *Request) wait(o Outlook) time.Duration {
	place := max(0, o.requests+1-o.slots)
	return time.Duration(min(place/o.slots*float64(max(o.hold, r.Waited/2)), float64(maxWait)))
}

func (r *Request) waitCost(o Outlook) float64 {
	weight := waitWeight * min(o.mean/o.slots, maxWeighedLoad) * math.Sqrt(o.slots)
	return max(1, weight) * r.wait(o).Seconds()
}

// Leaves reports whether the best far region responds sooner than the own one. r may be nil.
func (r *Request) Leaves() bool {
	return r != nil && r.canLeave && (!r.canStay || r.bestCost < r.stayCost)
}

// Stays reports whether the request could leave, but is better off waiting. r may be nil.
func (r *Request) Stays() bool { return r != nil && r.canLeave && !r.Leaves() }

// HasRoom reports whether the request leaves for a region in which it expects a free slot. No farther one can beat that.
func (r *Request) HasRoom() bool { return r.Leaves() && r.best.requests+0.5 < r.best.slots }

// Preview returns the home of a request that leaves, and the wait that it expects there.
func (r *Request) Preview() (home string, wait time.Duration) { return r.best.home, r.wait(r.best) }

// stay returns how long the request may wait at the best region. It keeps its age if it comes again.
func (r *Request) stay() time.Duration {
	places := max(0, r.best.requests-r.best.slots)
	return min(r.Left-r.best.trip, minStay+time.Duration(places)*stayPerPlace)
}
