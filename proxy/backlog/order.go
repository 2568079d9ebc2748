package backlog

import "time"

const (
	creditsPerWaste = 16 // so waiting in turn wastes at most one slot in 17
	maxCredits      = 1000
	creditsLast     = 30 * time.Second // after the last waste
)

// Order decides whether the next slot goes to the oldest request or to the newest.
//
// The oldest is first, until that wastes a slot: a request has waited its turn, and its client leaves while the backend
// works. Each waste earns credits, and each credit gives one slot to the newest request. Nothing else earns any, or
// the order would never change back. In particular, a few clients that leave while they wait must not reverse it.
// docs/internals/decisions/0013-overload.md has the alternatives.
type Order struct {
	credits  int
	wastedAt time.Time
}

// IsNewestFirst reports whether the next slot goes to the newest request.
func (o *Order) IsNewestFirst(now time.Time) bool {
	return o.credits > 0 && now.Sub(o.wastedAt) < creditsLast
}

// Spend records that a request has got a slot, and reports whether it was served in turn.
func (o *Order) Spend(now time.Time) (inTurn bool) {
	if !o.IsNewestFirst(now) {
		return true
	}
	o.credits--
	return false
}

// AddWaste records that the client of a request that was served in turn has left.
func (o *Order) AddWaste(now time.Time) {
	if !o.IsNewestFirst(now) {
		o.credits = 0
	}
	o.credits, o.wastedAt = min(o.credits+creditsPerWaste, maxCredits), now
}
