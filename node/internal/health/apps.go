package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// App is the state of an app's backends. Those that an operator has taken out of use do not count,
// nor do the replicas of a primary.
type App struct {
	Serving int
	Down    []string  // ids, each with the reason in brackets
	Since   time.Time // when the first of these went down by health checks; zero if none did
}

// Apps returns the state of the backends, by app.
func (m *Monitor) Apps(now time.Time) map[string]App {
	apps := map[string]App{}
	snap := m.router.Snapshot()
	for i := range snap.Backends {
		b := &snap.Backends[i]
		if !b.Healthy || b.Deleted || b.Draining {
			continue
		}
		a := apps[b.App]
		switch _, _, why := m.router.Load(b, now); why {
		case route.Included, route.Full:
			a.Serving++
		default:
			if why == route.Down && m.router.Primary(b.App) != "" && m.answersChecks(b.ID) {
				continue // a replica
			}
			a.Down = append(a.Down, fmt.Sprintf("%s (%s)", b.ID, why))
			for _, v := range m.Verdicts(b.ID) {
				if !v.Up && (a.Since.IsZero() || v.Since.Before(a.Since)) {
					a.Since = v.Since
				}
			}
		}
		apps[b.App] = a
	}
	return apps
}

// answersChecks reports whether a backend that is down has answered an HTTP check, with another status.
func (m *Monitor) answersChecks(id string) bool {
	return slices.ContainsFunc(m.Verdicts(id), func(v api.Verdict) bool { return strings.HasPrefix(v.Why, "status ") })
}
