package leases

import (
	"math"
	"sync/atomic"
	"time"
)

const (
	// AllApps is Scope.Below in a mesh that divides no limit into shares.
	AllApps = math.MaxInt32
	// Overlap is the time in which all POPs notice that the mesh has another size.
	Overlap = 3 * time.Second

	// minPOPs is the size from which even a full mesh leases the slots of an app that has fewer slots than POPs.
	// Claims outlast short requests, so most of those slots would be idle while requests fail.
	minPOPs = 6
)

// Scope decides by the number of an app's slots whether leases or shares keep its limits. In the zero value, all apps have shares.
// Follow is for one goroutine. The other methods are safe for concurrent use, and take no lock.
//
// POPs move an app between shares and leases at different moments. So each obeys both for the time Overlap, and one of
// the two always holds at all POPs.
type Scope struct {
	below      atomic.Int64
	sharedFrom atomic.Int64

	wanted      int64 // what both numbers become
	overlapEnds time.Time
}

// Below returns the number of slots below which an app is leased. It is 0 if no lender is needed.
func (s *Scope) Below() int64 { return s.below.Load() }

// SharedFrom returns the number of slots from which an app has shares. During an overlap it is less than Below.
func (s *Scope) SharedFrom() int64 { return s.sharedFrom.Load() }

// LeaseAll leases all apps, until the next call of Follow. It reports whether that changes Below.
func (s *Scope) LeaseAll() (hasChanged bool) { return s.below.Swap(AllApps) != AllApps }

// Follow sets the scope for the number of POPs that divide limits into shares, which is 0 in a large mesh. It reports whether that changes Below.
func (s *Scope) Follow(pops int, now time.Time) (hasChanged bool) {
	if wanted := leasedBelow(pops); wanted != s.wanted {
		s.wanted, s.overlapEnds = wanted, now.Add(Overlap)
	}
	below, sharedFrom := s.wanted, s.wanted
	if now.Before(s.overlapEnds) {
		below, sharedFrom = max(below, s.Below()), min(sharedFrom, s.SharedFrom())
	}
	s.sharedFrom.Store(sharedFrom)
	return s.below.Swap(below) != below
}

func leasedBelow(pops int) int64 {
	switch {
	case pops == 0:
		return AllApps
	case pops >= minPOPs:
		return int64(pops)
	case pops == minPOPs-1:
		return 1 // no app has so few slots, but the lenders are then sure before the next POP joins
	}
	return 0
}
