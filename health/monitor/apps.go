package monitor

import (
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// App is the state of an app's backends. Those that an operator has taken out of use do not count,
// nor do those that are down because of their role in a database.
type App struct {
	Serving int       // with those that sleep
	Down    []string  // ids, each with the reason in brackets
	Answers bool      // one of these has answered its HTTP check, with a wrong status
	Since   time.Time // when the first of these went down by health checks; zero if none did
	First   string    // the id of that backend

	DownBehind []string // the Backend.Through of each backend in Down
}

// Apps returns the state of the apps that may have a backend that is down. The others have none.
func (m *Monitor) Apps(now time.Time) map[string]App {
	snap := m.router.Snapshot()
	names := slices.Collect(snap.Backends.Where(failsByAgent).Apps())
	for id, why := range m.router.Exclusions(now) {
		if b, ok := snap.Backend(id); ok && why != route.Full {
			names = append(names, b.App)
		}
	}
	apps := map[string]App{}
	for _, name := range names {
		if _, done := apps[name]; !done {
			apps[name] = m.App(name, now)
		}
	}
	return apps
}

var failsByAgent = mesh.NewCondition(func(b *mesh.Backend) bool { return b.Expired || b.Failing() && !b.Sleeps() })

// App returns the state of one app.
func (m *Monitor) App(name string, now time.Time) (a App) {
	snap := m.router.Snapshot()
	for b := range snap.Backends.OfApp(name) {
		if !b.Healthy || b.Deleted || b.Draining || m.awaitsReplicas(b, now) || m.awaitsPrimary(b, now) {
			continue
		}
		switch _, _, why := m.router.Load(b, now); why {
		case route.Included, route.Full, route.Asleep, route.Starting:
			a.Serving++
		default:
			if why == route.Down && b.Checks != "" && m.hasOtherRole(snap, b) {
				continue
			}
			cause := string(why)
			for _, v := range m.Verdicts(b.ID) {
				if !v.Up && v.Why != "" {
					cause = fmt.Sprintf("%s: %s", why, v.Why)
				}
				a.Answers = a.Answers || v.Kind == api.VerdictStatus
				if !v.Up && (a.Since.IsZero() || v.Since.Before(a.Since)) {
					a.Since, a.First = v.Since, b.ID
				}
			}
			if b.LacksAgent() {
				cause = mesh.NoAgent
			}
			if twin := snap.SleeperAt(b); twin != nil {
				cause = "the sleeping backend " + twin.ID + " has the same address, so remove this one"
			}
			a.Down = append(a.Down, fmt.Sprintf("%s (%s)", b.ID, cause))
			a.DownBehind = append(a.DownBehind, b.Through)
		}
	}
	return a
}

// hasOtherRole reports whether a backend that is down is a standby that answers the check for a primary, or is
// the primary of another app.
func (m *Monitor) hasOtherRole(snap *mesh.Snapshot, b *mesh.Backend) bool {
	if m.router.Primary(b.App) != "" {
		return slices.ContainsFunc(m.Verdicts(b.ID), hasWrongResponse)
	}
	return slices.ContainsFunc(snap.Services, func(s mesh.Service) bool {
		primary, ok := snap.Backend(m.router.Primary(s.App))
		return ok && primary.Endpoint() == b.Endpoint()
	})
}

func hasWrongResponse(v api.Verdict) bool {
	return v.Kind == api.VerdictStatus || v.Kind == api.VerdictMismatch
}
