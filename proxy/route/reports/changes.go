package reports

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// Limits for the counts in reports. Only counts that the division of a hard limit needs can exceed them.
const (
	countsPerReport = 8
	countsPerSecond = 32
	maxScale        = 16 // in a full mesh, both limits grow with the backends up to this factor
)

const (
	// smallAfter is the time after which even a small change is reported.
	smallAfter = 5 * time.Second
	// A change is urgent if the same change at every POP would take more than this part of the backend's free slots.
	urgentPart = 0.4
)

// Load describes the present use of one backend.
type Load struct {
	Backend              string
	Own, OfPeers         int64 // connections
	SoftLimit, HardLimit int64 // 0 if there is none
	HasRivals            bool  // its app has further backends, so that its load decides picks
}

// Outlook describes the mesh in which changes are weighed.
type Outlook struct {
	POPs      int
	Backends  int
	Retention float64 // the part of the connections in a report that are still open when the next one arrives
}

// Change is a connection count that differs from the reported one.
type Change struct {
	Backend string
	Count   int64
	Size    float64 // as a part of the soft limit

	IsSmall  bool // it can wait for a later regular report
	IsUrgent bool // it comes near the hard limit
	IsLarge  bool // it is half of the backend's load, so another backend may be the best now; and an early report is allowed
}

// Weigh compares a load with the reported count, from which it must differ.
//
// The limit for small changes shrinks with the square root of the number of POPs, because their errors add up but partly
// cancel out. If an app has several backends, a change is measured against the present load while that is below the soft limit.
func (s *Sender) Weigh(l Load, o Outlook, now time.Time) Change {
	last := s.counts[l.Backend]
	delta, load, pops := math.Abs(float64(l.Own-last.n)), float64(max(l.Own, last.n)+l.OfPeers), float64(o.POPs)
	softLimit, free := float64(max(1, l.SoftLimit)), math.Inf(1)
	if l.HardLimit > 0 {
		free = float64(l.HardLimit - l.Own - l.OfPeers)
	}
	measure := softLimit
	if l.HasRivals {
		measure = min(softLimit, load)
	}
	smallPart := 0.02 / math.Sqrt(pops) / max(0.25, o.Retention)
	hasSpareBudget := len(s.sentAt) < s.scale(o.Backends)*countsPerSecond/2 // the rest is for urgent changes
	return Change{
		Backend: l.Backend, Count: l.Own, Size: delta / softLimit,
		IsSmall:  delta < max(1, smallPart*measure) && now.Sub(last.at) < smallAfter,
		IsUrgent: delta*pops > urgentPart*max(1, free+delta),
		IsLarge:  l.HasRivals && 2*delta >= load && hasSpareBudget && s.MayBeEarly(now),
	}
}

// Spend returns the largest changes that the budget allows, and takes them from it. backends is the number in the mesh.
func (s *Sender) Spend(changes []Change, backends int, now time.Time) []Change {
	scale := s.scale(backends)
	slices.SortFunc(changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.Size, a.Size), cmp.Compare(a.Backend, b.Backend))
	})
	s.sentAt = slices.DeleteFunc(s.sentAt, func(at time.Time) bool { return now.Sub(at) >= time.Second })
	changes = changes[:min(len(changes), scale*countsPerReport, max(0, scale*countsPerSecond-len(s.sentAt)))]
	for range changes {
		s.sentAt = append(s.sentAt, now)
	}
	return changes
}

// scale returns the factor for the limits of reports.
func (s *Sender) scale(backends int) int {
	if !s.IsFullMesh {
		return 1
	}
	return min(max(backends/countsPerReport, 1), maxScale)
}
