package losses

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// Directions are the options that say which apps get the clients of a service.
var Directions = []string{"send_to", "restrict_routes"}

// service is a service that has served, and may have been sent to apps that do not.
type service struct {
	worked   string // the last result of appsOf that served
	failing  string // the result of appsOf since it does not; "" while it serves
	lostAt   time.Time
	searches int
	cause    []history.Change
}

// appsOf returns a text that is the same for services that send their clients to the same apps.
func appsOf(s *mesh.Service) string {
	return fmt.Sprint(mesh.Service{SendTo: s.SendTo}.ServingApps(), s.Routes.Targets(), s.Routes.UsesOwnApp(s.App, s.SNI))
}

var currentApps = mesh.NewPerService(appsOf)

// isServed reports whether all clients of a service find an app with a serving backend. A fallback does not count.
func isServed(snap *mesh.Snapshot, s *mesh.Service, serving map[string]int) bool {
	return len(UnservedWays(snap, s, func(app string) bool { return serving[app] > 0 })) == 0
}

// UnservedWays returns the ways of a service that lead to no app that serves, or only to a fallback.
func UnservedWays(snap *mesh.Snapshot, s *mesh.Service, serves func(app string) bool) []dispatch.Way {
	return slices.DeleteFunc(dispatch.Needed(snap, s), func(w dispatch.Way) bool {
		app, ok := w.Serving(serves)
		isServed := ok && !app.IsFallback
		return isServed || w.RouterOptions != nil // a router need not have tenants
	})
}

// describeUnserved names the apps and the route of the first unserved way of a service, which must have one.
func describeUnserved(snap *mesh.Snapshot, s *mesh.Service, serving map[string]int) string {
	w := UnservedWays(snap, s, func(app string) bool { return serving[app] > 0 })[0]
	apps := strings.Join(w.Regular(), ", ")
	if w.Route.Path == "" {
		return apps
	}
	return fmt.Sprintf("%s (route %s)", apps, w.Route.Pattern)
}

// misdirected returns a warning for each service that a change has sent to apps without a serving backend.
func (m *Monitor) misdirected(snap *mesh.Snapshot, serving map[string]int, recent func() *recentRows, now time.Time) (all []api.AppWarning) {
	known := m.services
	m.services = map[string]*service{}
	for i := range snap.Services {
		s, v := &snap.Services[i], known[snap.Services[i].App]
		isPlain := s.SendTo == nil && len(s.Routes) == 0
		if isPlain && v == nil {
			continue
		}
		if isServed(snap, s, serving) {
			if !isPlain {
				m.services[s.App] = &service{worked: currentApps.Of(snap, s)}
			}
			continue
		}
		if v == nil && !isPlain && serving[s.App] > 0 { // its own app has served it
			v = &service{}
		}
		if v == nil {
			continue
		}
		if m.services[s.App] = v; v.failing != appsOf(s) {
			v.failing, v.lostAt, v.searches, v.cause = appsOf(s), now, 0, nil
		}
		if v.failing == v.worked || now.Sub(v.lostAt) > maxLossAge {
			continue
		}
		if v.cause == nil && v.searches < maxSearches {
			v.searches++
			if v.cause = recent().redirectionsOf(snap, *s, serving); v.cause == nil && v.lostAt.After(m.pending) {
				m.pending = v.lostAt
			}
		}
		if v.cause != nil {
			text := s.App + ": a change of --to or of a route sent its clients to an app without a serving backend: " + describeUnserved(snap, s, serving)
			all = append(all, api.AppWarning{App: s.App, Warning: newWarning(text, v.lostAt, v.cause)})
		}
	}
	return all
}

// redirectionsOf returns the latest changes of a service's directions whose undoing would serve its clients, or nil.
func (all *recentRows) redirectionsOf(snap *mesh.Snapshot, s mesh.Service, serving map[string]int) (cause []history.Change) {
	for _, r := range all.directions[s.App] {
		for _, c := range r.Cells {
			written := s
			if r.option.Field.Read(&written, c.New.Any()) != nil || appsOf(&written) != appsOf(&s) {
				return nil // a later change is not in the history yet
			}
			if r.option.Field.Read(&s, c.Old.Any()) != nil {
				return nil
			}
		}
		if len(cause) == 0 || cause[len(cause)-1].ID != r.change.ID {
			cause = append(cause, r.change)
		}
		if isServed(snap, &s, serving) {
			return cause
		}
	}
	return nil
}
