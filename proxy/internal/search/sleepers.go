package search

import (
	"cmp"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// A client that finds no room waits longer if its app has a sleeping backend, and counts as demand for a start.

// sleeperWait is the state of a search that has met a sleeping backend.
type sleeperWait struct {
	demand       wake.Demand
	isCounted    bool // the router has demand
	awaitsStart  bool // only a start can end the wait, or could at some time
	isWaitSummed bool // that wait is in the router's sums
}

// AwaitedStart reports whether the client has waited for a backend to start.
func (s *Search) AwaitedStart() bool { return s.sleeper != nil && s.sleeper.awaitsStart }

// HasMetSleeper reports whether a sleeping backend could serve the client, so that Goal.SleeperWait applies.
func (s *Search) HasMetSleeper() bool { return s.sleeper != nil }

// findSleeper counts the client as demand if a sleeping backend may serve it, unless it waits for its own backend. It
// reports whether such a backend is worth a wait at this POP.
func (s *Search) findSleeper(f *Finder, g *Goal, takesAny bool, now time.Time) bool {
	only := g.Only
	if g.Query.IsHosted { // its own POP can use a backend of any region
		only.Region = ""
	}
	found := f.router.SleepersFor(g.Query, only, now)
	if !found.Exist {
		s.withdrawDemand(f)
		return false
	}
	s.sleeper = cmp.Or(s.sleeper, &sleeperWait{})
	s.extendDeadline(g)
	demand := wake.Demand{App: found.App, Region: only.Region, Backend: only.Backend, Clients: 1}
	if !takesAny || demand != s.sleeper.demand {
		s.withdrawDemand(f)
	}
	if takesAny && !s.sleeper.isCounted {
		f.router.Waiters().Add(demand)
		s.sleeper.demand, s.sleeper.isCounted = demand, true
	}
	if takesAny && found.IsNeeded && !g.Query.IsHosted {
		s.sleeper.awaitsStart = true
	}
	return !g.Query.IsHosted
}

// extendDeadline applies Goal.SleeperWait. That goes on after the last sleeper has woken, because it may still lack a verdict.
func (s *Search) extendDeadline(g *Goal) {
	if s.sleeper == nil {
		return
	}
	if extended := g.Since.Add(g.SleeperWait); extended.After(g.Deadline) {
		g.Deadline = extended
	}
}

func (s *Search) withdrawDemand(f *Finder) {
	if s.sleeper != nil && s.sleeper.isCounted {
		f.router.Waiters().Remove(s.sleeper.demand)
		s.sleeper.isCounted = false
	}
}

// endSleeperWait is called when the client has got a backend or has given up.
func (s *Search) endSleeperWait(f *Finder, g *Goal, now time.Time) {
	s.withdrawDemand(f)
	if w := s.sleeper; w.awaitsStart && !w.isWaitSummed {
		w.isWaitSummed = true
		f.router.Waiters().Waits.Add(w.demand.App, now.Sub(g.Since), f.router.Snapshot())
	}
}
