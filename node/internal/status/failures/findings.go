package failures

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// maxCompared is the number of backends of an app with which a failing one is compared.
const maxCompared = 16

// countDelay is the usual time from the start of a request until a streak shows its failure.
const countDelay = 2 * time.Second

// Findings are the failures at one POP that the counts of an app do not show.
type Findings struct {
	Backends   []BackendFailure
	LostNames  []outcome.LostName // that clients still ask for
	Full       bool               // the POP is at max_connections
	OutOfFiles bool
	Sites      map[string]outcome.Verdict

	homesDown int // apps whose home page fails its checks
}

// BackendFailure says that a backend fails most of its clients, while the others of its service serve.
type BackendFailure struct {
	ID, App     string
	Reason      outcome.Outcome
	LostClients bool // a change has taken the regular clients off the app since the last failure

	callStatus string // of its service
}

// Cause explains the failure to people.
func (b BackendFailure) Cause() string {
	return Failure{Reason: b.Reason.String(), Detail: b.callStatus}.Cause()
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
	failures uint32
	moved    time.Time                         // when failures last changed
	others   map[*outcome.Streak]outcome.Tally // of the service's other backends, when they were first compared
	app      outcome.FailingApp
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
	usable := map[string][]*mesh.Backend{} // by service
	hasClients := map[string]bool{}        // by app
	for id, streak := range f.router.Streaks() {
		state := f.follow(streak, before, now)
		b, known := snap.Backend(id)
		if known {
			if _, isCached := hasClients[b.App]; !isCached {
				hasClients[b.App] = hasRegularClients(snap, b.App)
			}
			state.app.AddFailure(b.App, state.moved.Add(-countDelay))
			state.app.Update(hasClients[b.App], now)
			f.streaks[streak] = state
		}
		reason := streak.Verdict()
		named := known && b.IsEnabled() && !b.Draining && state.othersServe(f.others(b, usable, snap, now)) && reason != outcome.Served
		if named && !f.isDown(b, now) {
			counter := f.server.Clients().Of(cmp.Or(snap.NamedBy[b.App], b.App))
			found.Backends = append(found.Backends, BackendFailure{id, b.App, reason, state.app.LostClients(), counter.CallStatus()})
		}
		f.router.SetBroken(id, named && reason == outcome.Closed)
	}
	return found
}

// hasRegularClients reports whether a listener leads to an app, other than by a rule or as a stand-in.
func hasRegularClients(snap *mesh.Snapshot, app string) bool {
	sendsClients := func(service string) bool { return dispatch.Shares(snap, new(snap.Service(service)))[app] > 0 }
	hasListener := len(snap.Service(app).Listen) > 0 || dispatch.AtDefault(snap, "", app)
	hasOwnClients := hasListener && sendsClients(app)
	return hasOwnClients || slices.ContainsFunc(dispatch.Senders(snap, app), sendsClients)
}

// isDown reports whether a health check has taken the backend out, so that its streak is of earlier clients.
func (f *finder) isDown(b *mesh.Backend, now time.Time) bool {
	_, _, why := f.router.Load(b, now)
	return why == route.Down
}

// follow returns the new state of a streak. It ends one that has had no failure for longWindow.
func (f *finder) follow(streak *outcome.Streak, before map[*outcome.Streak]streakState, now time.Time) streakState {
	state, known := before[streak]
	if !known {
		state.others = map[*outcome.Streak]outcome.Tally{}
	}
	if n := streak.Failures(); n != state.failures {
		state.failures, state.moved = n, now
	} else if now.Sub(state.moved) > longWindow {
		streak.Reset()
	}
	f.streaks[streak] = state
	return state
}

// others returns the streaks of the other backends of b's service, without its fallback. usable is a cache.
func (f *finder) others(b *mesh.Backend, usable map[string][]*mesh.Backend, snap *mesh.Snapshot, now time.Time) (all []*outcome.Streak) {
	app := cmp.Or(snap.NamedBy[b.App], b.App)
	if _, cached := usable[app]; !cached {
		usable[app] = f.router.Usable(app, maxCompared, now)
	}
	for _, other := range usable[app] {
		if other.ID != b.ID && (other.App == b.App || other.App != snap.Service(app).Fallback) {
			all = append(all, f.router.Slots.Get(other.ID).Streak())
		}
	}
	return all
}

// othersServe reports whether one of the other backends has served its clients since the streak began. Otherwise
// the failure is one of the whole app. It must be called from the streak's start on.
func (s streakState) othersServe(others []*outcome.Streak) (serve bool) {
	for _, other := range others {
		if _, known := s.others[other]; !known {
			s.others[other] = other.Tally()
		}
		serve = serve || other.ServesSince(s.others[other])
	}
	return serve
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
