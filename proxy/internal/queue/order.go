package queue

import "time"

const (
	creditsPerWaste = 16 // so waiting in turn wastes at most one slot in 17
	maxCredits      = 1000
	creditsLast     = 30 * time.Second // after the last waste
)

// order decides whether the next slot goes to the oldest request or to the newest.
//
// The oldest is first, until that wastes a slot: a request has waited its turn, and its client leaves while the backend
// works. Each waste earns credits, and each credit gives one slot to the newest request. Nothing else earns any, or
// the order would never change back. docs/internals/decisions/0013-overload.md has the alternatives.
type order struct {
	credits  int
	wastedAt time.Time
}

func (o *order) isNewestFirst(now time.Time) bool {
	return o.credits > 0 && now.Sub(o.wastedAt) < creditsLast
}

// spend records that a request has got a slot, and reports whether it was served in turn.
func (o *order) spend(now time.Time) (inTurn bool) {
	if !o.isNewestFirst(now) {
		return true
	}
	o.credits--
	return false
}

func (o *order) addWaste(now time.Time) {
	if !o.isNewestFirst(now) {
		o.credits = 0
	}
	o.credits, o.wastedAt = min(o.credits+creditsPerWaste, maxCredits), now
}
