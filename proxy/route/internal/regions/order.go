// Package regions compares the regions of an app's backends, as one POP sees them: how far each is (order.go), and
// whether it has slots to lend to the requests of another one (load.go). It reads no clock and does no I/O.
package regions

import (
	"maps"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	// roundTripStep is the precision of round trips. Regions that are about equally far away share their clients.
	roundTripStep = 10 * time.Millisecond
	// maxRoundTrip keeps a region's score within its tier. A region without a POP and a position has it too.
	maxRoundTrip = time.Second - roundTripStep
	// overflowReach is how much farther a region may be to get the clients of one that is at its capacity.
	overflowReach = 30 * time.Millisecond
	// roundTripPerKm is the estimate for a region to which nothing was measured.
	roundTripPerKm = 15 * time.Microsecond
)

// Order orders the regions of a snapshot by their round trips from this POP. It never changes.
type Order struct {
	own        geo.Region
	measured   map[geo.Region]time.Duration
	roundTrips map[geo.Region]time.Duration // to the regions of all backends: measured or estimated, and rounded
	nested     bool                         // one of these regions, or own, has a parent
}

// NewOrder returns the order for a snapshot. Without nested regions it returns nil while no round trip can tell two regions
// apart, as for a single POP. Their distances from the client decide then.
func NewOrder(snap *mesh.Snapshot, measured map[geo.Region]time.Duration) *Order {
	self := snap.Self
	o := &Order{self.Region, measured, map[geo.Region]time.Duration{self.Region: 0}, isNested(self.Region)}
	hasFar := false
	for region := range snap.Backends.Regions() {
		if _, done := o.roundTrips[region]; done {
			continue
		}
		rtt, isMeasured := measured[region]
		if !isMeasured {
			km := self.Position.Distance(snap.Positions[region])
			rtt = time.Duration(min(km*float64(roundTripPerKm), float64(maxRoundTrip)))
		}
		rtt = min(max(rtt.Round(roundTripStep), roundTripStep), maxRoundTrip) // never as near as the own region
		o.roundTrips[region] = rtt
		isFar := isMeasured && rtt > roundTripStep
		o.nested, hasFar = o.nested || isNested(region), hasFar || isFar
	}
	if !o.nested && !hasFar {
		return nil
	}
	return o
}

func isNested(r geo.Region) bool { return r != r.Parent() }

// Equal reports whether two orders, which may be nil, are the same.
func (o *Order) Equal(other *Order) bool {
	if o == nil || other == nil {
		return o == other
	}
	return maps.Equal(o.roundTrips, other.roundTrips) && maps.Equal(o.measured, other.measured)
}

// Own returns the region of this POP.
func (o *Order) Own() geo.Region { return o.own }

// IsNested reports whether any region has a parent.
func (o *Order) IsNested() bool { return o.nested }

// RoundTrip returns the round trip to a region, which is 0 only for that of this POP.
func (o *Order) RoundTrip(region geo.Region) time.Duration { return o.roundTrips[region] }

// IsEstimated reports whether the round trip to a region follows from its distance.
func (o *Order) IsEstimated(region geo.Region) bool {
	_, isMeasured := o.measured[region]
	return !isMeasured && region != o.own
}

// Score returns the tier of a region for the clients of a region, and its region_score.
func (o *Order) Score(clients, region geo.Region) (tier int, score float64) {
	switch parent := region.Parent(); {
	case region == clients || parent == clients:
		tier = 0
	case parent == o.own.Parent():
		tier = 1
	default:
		tier = 2
	}
	if tier < 2 && (!o.nested || region == o.own) {
		return tier, float64(tier)
	}
	return tier, float64(tier) + o.roundTrips[region].Seconds()
}

// Further returns by how much the round trip to one region exceeds that to another, or 0 if it is not known.
func (o *Order) Further(from, to geo.Region) time.Duration {
	if o.IsEstimated(to) && o.roundTrips[to] == maxRoundTrip {
		return 0
	}
	return o.roundTrips[to] - o.roundTrips[from]
}

// Overflows reports whether clients move to a farther region before the hard limits force them. The two must be near,
// and share a tier or a parent. Regions without a parent never overflow to each other.
func (o *Order) Overflows(from, to geo.Region, shareATier bool) bool {
	areNestedPeers := shareATier && isNested(from)
	areRelated := from.Parent() == to.Parent() || areNestedPeers
	return areRelated && o.roundTrips[to]-o.roundTrips[from] <= overflowReach
}
