package regional

import (
	"math/bits"
	"time"
)

// The POPs share the free slots of a backend equally, each by its rank. A POP that can send guests needs no share of a
// far backend, so it abstains, and a home inherits its share. No other share changes. So POPs that do not know of this,
// or not yet, pass no limit.

// grace is the time in which all POPs learn of a change. A POP abstains for that much longer than it says, and
// inherits that much later.
const grace = 2 * time.Second

// maxRanks is the number of ranks that an Inheritance can hold. The shares of further ones can only be claimed.
const maxRanks = 64

// Role is the part of this POP in the division of one backend's limit. The zero value is that of an equal share.
type Role struct {
	abstainsUntil time.Time
	homeSince     time.Time
}

// Renew is called before each report. isHome is what that says for the backend's region. abstains is true if it
// says that this POP abstains there, and another POP is a home.
func (r *Role) Renew(isHome, abstains bool, now time.Time) {
	switch {
	case !isHome:
		r.homeSince = time.Time{}
	case r.homeSince.IsZero():
		r.homeSince = now
	}
	if abstains {
		r.abstainsUntil = now.Add(grace)
	} else if !r.Abstains(now) {
		r.abstainsUntil = time.Time{}
	}
}

// Abstains reports whether this POP takes no slot without a claim.
func (r *Role) Abstains(now time.Time) bool { return now.Before(r.abstainsUntil) }

// Inherits reports whether this POP can rely on the others to abstain, if their reports say so.
func (r *Role) Inherits(now time.Time) bool {
	return !r.homeSince.IsZero() && now.Sub(r.homeSince) >= grace
}

// Inheritance is a set of ranks, whose shares one home gets beside its own.
type Inheritance uint64

// Inherit returns the part of one home. The ranks of the homes are sorted. The home that gets a rank does not depend on
// the other abstainers, so two homes that know of different ones never get the same share. When a third home comes or goes,
// they can for the moment in which only one has heard of it.
func Inherit(home int, homes, abstainers []int) (ranks Inheritance) {
	for _, rank := range abstainers {
		if rank < maxRanks && homes[rank%len(homes)] == home {
			ranks |= 1 << rank
		}
	}
	return ranks
}

// Share returns the slots of these ranks, if count POPs share the free ones and the lowest ranks get the remainder.
func (ranks Inheritance) Share(free, count int64) int64 {
	if ranks == 0 || free <= 0 {
		return 0
	}
	withRemainder := uint64(ranks) & (1<<(free%count) - 1)
	return int64(bits.OnesCount64(uint64(ranks)))*(free/count) + int64(bits.OnesCount64(withRemainder))
}
