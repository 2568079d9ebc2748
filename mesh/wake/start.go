package wake

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Sleepers start in their order until the waiting clients are covered. A backend covers clients only for a limited
// time. So the next one starts if the queue lasts, an agent is dead, or a partition hides a backend.
const (
	awakeCover  = 1500 * time.Millisecond
	asleepCover = 3 * time.Second // a backend that starts covers for half the queue timeout

	// maxCoverGap is the time without waiting clients after which a backend covers anew.
	maxCoverGap = 500 * time.Millisecond
)

// covers has the time for which each backend has been in one state while clients waited.
type covers map[coverKey]period

type coverKey struct{ id, sleepState string }

type period struct{ first, last time.Time }

// toStart returns the IDs of the backends that are asleep and that the waiting clients need.
func (c *covers) toStart(app App, now time.Time) map[string]bool {
	maps.DeleteFunc(*c, func(_ coverKey, p period) bool { return now.Sub(p.last) > maxCoverGap })
	if *c == nil {
		*c = covers{}
	}
	wanted := map[string]bool{}
	for _, d := range app.Demands {
		uncovered := d.Clients
		for _, b := range app.Backends {
			if isComingOrUp(b) && d.Allows(b.Backend) {
				uncovered -= c.cover(app, b, now)
			}
		}
		for _, b := range app.Backends {
			if uncovered > 0 && b.SleepState() == mesh.Asleep && d.mayWake(b.Backend) {
				wanted[b.ID] = true
				uncovered -= c.cover(app, b, now)
			}
		}
	}
	return wanted
}

func isComingOrUp(b Backend) bool {
	isStarting := b.MayWake() && b.SleepState() == mesh.Starting
	return b.Works || isStarting
}

func isAsleep(b Backend) bool { return b.MayWake() && b.SleepState() == mesh.Asleep }

// cover returns the number of waiting clients that a backend covers now.
func (c covers) cover(app App, b Backend, now time.Time) int64 {
	key, limit := coverKey{b.ID, b.SleepState()}, awakeCover
	switch key.sleepState {
	case mesh.Asleep:
		limit = asleepCover
	case mesh.Starting:
		limit = app.Wait / 2
	}
	c[key] = period{cmp.Or(c[key].first, now), now}
	switch {
	case now.Sub(c[key].first) >= limit:
		return 0
	case b.HardLimit == 0 || app.HasKey:
		return math.MaxInt32
	}
	return b.HardLimit
}

// A region gets its own backend if its POP sends new clients elsewhere in steadyVisits periods within visitMemory.
const (
	visitPeriod  = 5 * time.Second
	visitMemory  = time.Minute
	steadyVisits = 3
)

// visits has the periods in which a POP has sent new clients to other regions.
type visits struct {
	farClients map[string]int64 // Backend.FarClients at the last look, by ID
	periods    []time.Time      // when each began
}

// misses reports whether the POP's region has steady visitors and no backend, and the one at index is its first sleeper.
// It is false with a hard limit, because the number of such backends follows the load.
func (v *visits) misses(app App, index int, now time.Time) bool {
	b := app.Backends[index]
	sleepsHere := func(other Backend) bool { return other.Region == b.Region && isAsleep(other) }
	servesHere := func(other Backend) bool { return other.Region == b.Region && isComingOrUp(other) }
	isCandidate := b.HardLimit == 0 && b.Region == app.Region && slices.IndexFunc(app.Backends, sleepsHere) == index
	if !isCandidate || slices.ContainsFunc(app.Backends, servesHere) {
		*v = visits{}
		return false
	}
	v.periods = slices.DeleteFunc(v.periods, func(began time.Time) bool { return now.Sub(began) > visitMemory })
	isInPeriod := len(v.periods) > 0 && now.Sub(v.periods[len(v.periods)-1]) < visitPeriod
	if v.seesNewClients(app) && !isInPeriod {
		v.periods = append(v.periods, now)
	}
	return len(v.periods) >= steadyVisits
}

// seesNewClients reports whether the POP has sent a new client far since the last call.
func (v *visits) seesNewClients(app App) (found bool) {
	before := v.farClients
	v.farClients = map[string]int64{}
	for _, b := range app.Backends {
		if b.FarClients > 0 {
			v.farClients[b.ID] = b.FarClients
			found = found || before != nil && b.FarClients > before[b.ID]
		}
	}
	return found
}
