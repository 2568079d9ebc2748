package outcomes

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Findings are the failures at one POP that the counts of an app do not show.
type Findings struct {
	Backends   []BackendFailure
	LostNames  []outcome.LostName // that clients still ask for
	Full       bool               // the POP is at max_connections
	OutOfFiles bool
}

// BackendFailure says that a backend fails most of its clients, while the others of its service serve.
type BackendFailure struct {
	ID, App string
	Reason  outcome.Outcome
}

// Findings returns the findings of the last second.
func (m *Monitor) Findings() Findings { return *m.findings.Load() }

// finder is the state from which Findings are made. One goroutine uses it.
type finder struct {
	*Monitor
	services           []mesh.Service // whose names the server knows
	streaks            map[*outcome.Streak]streakState
	connections, files shortage
}

type streakState struct {
	failures     uint32
	began, moved time.Time // when it was first seen, and when failures last changed
	named        bool      // its backend is in the findings
}

// shortage has a bit for each of the last 8 seconds, which is set if a counter has grown in it.
type shortage struct {
	count   uint64
	seconds uint8
}

// lasts adds a second, and reports whether the shortage is more than a burst.
func (s *shortage) lasts(count uint64) bool {
	if s.seconds <<= 1; count != s.count {
		s.count, s.seconds = count, s.seconds|1
	}
	return bits.OnesCount8(s.seconds) >= 3
}

// find is called once a second.
func (f *finder) find(h *history, snap *mesh.Snapshot, now time.Time) *Findings {
	connections, files := f.server.Shortages()
	found := &Findings{Full: f.connections.lasts(connections), OutOfFiles: f.files.lasts(files)}
	f.setNames(snap.Services, now)
	blames := len(f.streaks) > 0
	for _, s := range h.totals {
		blames = blames || s.Blames
	}
	if !blames { // saves a pass over all backends
		return found
	}
	before := f.streaks
	f.streaks = map[*outcome.Streak]streakState{}
	for _, name := range f.server.Clients().LostNames() {
		if f.follow(name.Streak, before, now); name.Streak.Verdict() != outcome.Served {
			found.LostNames = append(found.LostNames, name)
		}
	}
	for id, streak := range f.router.Streaks() {
		state := f.follow(streak, before, now)
		b, known := snap.Backend(id)
		reason := streak.Verdict()
		state.named = known && b.Healthy && !b.Deleted && !b.Draining && reason != outcome.Served && f.othersServe(b, state, h, snap, now)
		if f.streaks[streak] = state; state.named {
			found.Backends = append(found.Backends, BackendFailure{id, b.App, reason})
		}
		f.router.SetBroken(id, state.named && reason == outcome.Closed)
	}
	return found
}

// follow returns the new state of a streak. It ends one that has had no failure for longWindow.
func (f *finder) follow(streak *outcome.Streak, before map[*outcome.Streak]streakState, now time.Time) streakState {
	state, known := before[streak]
	if !known {
		state.began = now
	}
	if n := streak.Failures(); n != state.failures {
		state.failures, state.moved = n, now
	} else if now.Sub(state.moved) > longWindow {
		streak.Reset()
	}
	f.streaks[streak] = state
	return state
}

// othersServe reports whether a backend's service has other backends, and has served clients since the streak began.
// Otherwise the failure is one of the whole app.
func (f *finder) othersServe(b *mesh.Backend, state streakState, h *history, snap *mesh.Snapshot, now time.Time) bool {
	app := cmp.Or(snap.NamedBy[b.App], b.App)
	if !state.named && byApp(h.sum(now.Sub(state.began), now), snap)[app].Counts[outcome.Served] == 0 {
		return false
	}
	return slices.ContainsFunc(f.router.Usable(app, 2, now), func(other *mesh.Backend) bool {
		return other.ID != b.ID && (other.App == b.App || other.App != snap.Service(app).Fallback)
	})
}

// setNames passes the host names of the services on, if they have changed.
func (f *finder) setNames(services []mesh.Service, now time.Time) {
	if slices.EqualFunc(services, f.services, func(a, b mesh.Service) bool { return a.App == b.App && slices.Equal(a.SNI, b.SNI) }) {
		return
	}
	apps := map[string]string{}
	for _, s := range services {
		for _, name := range s.SNI {
			apps[name] = s.App
		}
	}
	f.services = services
	f.server.Clients().SetNames(apps, now)
}
