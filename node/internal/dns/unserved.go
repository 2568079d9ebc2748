package dns

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// unservedInterval is the time between two searches for apps that this POP cannot serve, for the public zones.
const unservedInterval = time.Second

// unservedApps are the apps of which no backend can serve. Public DNS sends clients to the POPs all
// the same, because an empty answer would be kept by resolvers.
type unservedApps struct {
	lookedAt time.Time // used by updateUnserved only
	apps     atomic.Pointer[[]string]
	answers  atomic.Uint64 // for these apps
}

// updateUnserved updates the list of these apps, at most every unservedInterval. It logs each change.
func (s *Server) updateUnserved(now time.Time) {
	u := &s.unserved
	if now.Sub(u.lookedAt) < unservedInterval {
		return
	}
	u.lookedAt = now
	var before []string
	if known := u.apps.Load(); known != nil {
		before = *known
	}
	var apps []string
	snap, states := s.parts.Router.Snapshot(), s.parts.Health.Apps(now)
	serves := func(app string) bool { return s.parts.Health.App(app, now).Serving > 0 }
	isDown := func(app string) bool { return len(states[app].Down) > 0 }
	candidates := map[string]bool{}
	for app := range states {
		for _, other := range append(dispatch.Senders(snap, app), app) {
			candidates[other] = true
		}
	}
	for app := range candidates {
		from := dispatch.Own(snap, app).OpenToAll()
		if app == "" || !slices.ContainsFunc(from, isDown) || slices.ContainsFunc(from, serves) {
			continue
		}
		apps = append(apps, app)
		if !slices.Contains(before, app) {
			s.log.Error().Str("app", app).Msg("no backend can serve the app, but public DNS still sends its clients to the POPs")
		}
	}
	for _, app := range before {
		if !slices.Contains(apps, app) {
			s.log.Info().Str("app", app).Msg("the app in public DNS has a working backend again, or its failed backends were taken out of service")
		}
	}
	u.apps.Store(&apps)
}

// count counts an answer for an app if no backend can serve it.
func (u *unservedApps) count(app string) {
	if apps := u.apps.Load(); apps != nil && slices.ContainsFunc(*apps, func(a string) bool { return strings.EqualFold(a, app) }) {
		u.answers.Add(1)
	}
}
