package shares

import (
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A claim can shrink a peer's share below the connections that it has just opened. divide then takes the excess
// from all other POPs, but only the POP with the claim surely knows of it, by the answer. So for a moment, each POP
// that knows of the excess takes all of it from its own share.

// riseTime is how much later than this POP another one may act on a report, beyond the delay of the line.
const riseTime = 4 * reports.UrgentEvery

// rise is a peer's recent increase of connections with one backend.
type rise struct {
	from  int64 // the count that a third POP may still go by
	until time.Time
}

// noteRises records which counts of a report are higher than before, and forgets old rises.
func (p *peer) noteRises(report reports.Report, now time.Time) {
	maps.DeleteFunc(p.rises, func(_ string, r rise) bool { return !now.Before(r.until) })
	for id, n := range report.Counts {
		from := p.Counts[id]
		if n <= from || len(p.rises) >= reports.MaxBackends {
			continue
		}
		if earlier, ok := p.rises[id]; ok {
			from = min(from, earlier.from)
		}
		p.rises[id] = rise{from, now.Add(riseTime + now.Sub(report.At))}
	}
}

// countBeforeRise returns the peer's connections with a backend that all POPs know of.
func (p *peer) countBeforeRise(id string, now time.Time) int64 {
	if r := p.rises[id]; now.Before(r.until) {
		return min(r.from, p.Counts[id])
	}
	return p.Counts[id]
}

// leftByRises returns the slots that parties[self] can use even if no other party knows of the rises.
// before has the open connections of each party without them.
func leftByRises(limit int64, parties []party, before []int64, self int) int64 {
	if slices.EqualFunc(parties, before, func(p party, open int64) bool { return p.open == open }) {
		return limit
	}
	outdated := slices.Clone(parties)
	for i, open := range before {
		outdated[i].open = open
	}
	left := divide(limit, outdated, self)
	for i, p := range parties {
		if p.open > before[i] {
			left -= max(0, p.open-max(before[i], divide(limit, outdated, i)))
		}
	}
	return max(left, 0)
}
