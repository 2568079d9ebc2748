package homes

import (
	"math"
	"time"
)

// waitWeight makes a wait count more than travel, because a waiting request also delays those that come later. It is
// multiplied by the square root of the region's slots: the more it has, the surer a queue means overload.
var waitWeight = 1.25

// minStay is the least time that a guest is given at its home, if its deadline allows that.
const minStay = time.Second

// Request is a request that may become a guest, during one pick.
type Request struct {
	Waited time.Duration // since it first looked for a backend
	Left   time.Duration // until its deadline
	Ahead  int           // requests that wait before it at its POP

	stayCost, bestCost float64 // seconds; 0: there is no such choice
	best               Outlook
}

// Reset forgets the regions that were considered. r may be nil.
func (r *Request) Reset() {
	if r != nil {
		r.stayCost, r.bestCost = 0, 0
	}
}

// Stay records that the request can wait for its own region, which is full.
func (r *Request) Stay(own Outlook) {
	if own.slots > 0 {
		r.stayCost = r.waitCost(own)
	}
}

// Consider offers a far region to the request, and reports whether that is the best one so far.
func (r *Request) Consider(far Outlook) bool {
	const tieBreak = 1e-3 // the emptier of two regions with room
	cost := far.Trip.Seconds() + r.waitCost(far) + tieBreak*(far.requests+1)/far.slots
	if r.bestCost != 0 && r.bestCost <= cost {
		return false
	}
	r.best, r.bestCost = far, cost
	return true
}

// CanTravel reports whether the request has the time for a round trip.
func (r *Request) CanTravel(trip time.Duration) bool { return r.Left > trip }

// wait returns the expected time until the request has a slot. The mean time in a slot lags when requests become longer,
// so it counts as at least the time that this one has waited.
func (r *Request) wait(o Outlook) time.Duration {
	place := max(0, o.requests+1-o.slots)
	return time.Duration(min(place/o.slots*float64(max(o.hold, r.Waited)), float64(time.Hour*24)))
}

func (r *Request) waitCost(o Outlook) float64 {
	return waitWeight * math.Sqrt(o.slots) * r.wait(o).Seconds()
}

// Leaves reports whether the best far region responds sooner than the own one. r may be nil.
func (r *Request) Leaves() bool {
	return r != nil && r.bestCost != 0 && (r.stayCost == 0 || r.bestCost < r.stayCost)
}

// Stays reports whether the request could leave, but is better off waiting. r may be nil.
func (r *Request) Stays() bool { return r != nil && r.bestCost != 0 && !r.Leaves() }

// HasRoom reports whether the request leaves for a region in which it expects a free slot. No farther one can beat that.
func (r *Request) HasRoom() bool { return r.Leaves() && r.best.requests+0.5 < r.best.slots }

// stay returns how long the request may wait at the best region. After that, another one may be better.
func (r *Request) stay() time.Duration {
	return min(r.Left-r.best.Trip, max(minStay, 2*(r.wait(r.best)+r.best.hold)))
}
