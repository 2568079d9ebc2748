package poplist

import (
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

// A round trip is replaced if it has been wrong by more than tolerance for settleTime.
const (
	tolerance  = 0.2
	settleTime = 30 * time.Second
)

// RoundTrips keeps the round trips to the regions steady, so that their order does not flap. The zero value is
// ready. It is not safe for concurrent use.
type RoundTrips struct {
	steady       map[geo.Region]time.Duration
	differsSince map[geo.Region]time.Time
}

// Update returns a new map with the round trip to each region that was ever measured and still has a POP. pings is
// as for List.LeastRoundTrips.
func (r *RoundTrips) Update(l *List, pings map[string]time.Duration, now time.Time) map[geo.Region]time.Duration {
	next := RoundTrips{map[geo.Region]time.Duration{}, map[geo.Region]time.Time{}}
	for _, p := range l.Peers {
		if rtt, ok := r.steady[p.Region]; ok {
			next.steady[p.Region] = rtt
		}
	}
	for region, rtt := range l.LeastRoundTrips(pings) {
		old, known := r.steady[region]
		since, differed := r.differsSince[region]
		switch {
		case !known || rtt < old/2: // no jitter does that: the first ping was late, or a detour has ended
			next.steady[region] = rtt
		case float64((rtt - old).Abs()) <= tolerance*float64(old):
		case !differed:
			next.differsSince[region] = now
		case now.Sub(since) < settleTime:
			next.differsSince[region] = since
		default:
			next.steady[region] = rtt
		}
	}
	*r = next
	return r.steady
}

// LeastRoundTrips returns the least round trip to the live POPs of each region. pings has the POPs that this one
// pings, with 0 if there is no answer yet. For the others, as in a large mesh, the membership's estimate counts.
func (l *List) LeastRoundTrips(pings map[string]time.Duration) map[geo.Region]time.Duration {
	least := map[geo.Region]time.Duration{}
	for _, p := range l.Alive {
		rtt, pinged := pings[p.Name]
		if !pinged {
			rtt = p.RTT
		}
		if old, ok := least[p.Region]; rtt > 0 && (!ok || rtt < old) {
			least[p.Region] = rtt
		}
	}
	return least
}
