package failures

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// The values of Failure.Detail for clients that find no backend. They pass between POPs.
const (
	backendsFull       = "full"
	backendsDown       = "down"
	backendsDrained    = "drained"
	backendsMixed      = "mixed"
	backendsAsleep     = "asleep"
	backendsMissing    = "missing"
	backendsUnresolved = "unresolved"
)

var detailCauses = map[string]string{
	backendsFull:       "all working backends are full (--hard)",
	backendsDown:       "all backends are down",
	backendsDrained:    "all backends are drained or disabled",
	backendsMixed:      "some backends are down, and the others are drained or disabled",
	backendsAsleep:     "no sleeping backend has started within the queue timeout",
	backendsMissing:    "the app has no backend",
	backendsUnresolved: "the host name of a backend has no address",
}

// Cause explains the failure to people.
func (f Failure) Cause() string {
	if f.IsOfCalls() {
		return "the backend ends calls with the gRPC status " + f.Detail
	}
	return cmp.Or(detailCauses[f.Detail], outcome.Cause(f.Reason))
}

// ReachesNoBackend reports whether the clients find no backend, or cannot connect to one. Full backends do not count, because they work.
func (f Failure) ReachesNoBackend() bool {
	findsNone := f.Reason == outcome.NoBackend.String() && f.Detail != backendsFull
	return findsNone || f.Reason == outcome.ConnectFailed.String()
}

// IsOfWaits reports whether the clients wait in vain. They also do that while the POP looks for a backend.
func (f Failure) IsOfWaits() bool {
	return f.Reason == outcome.Stuck.String() || f.Reason == outcome.Slow.String() || f.Reason == outcome.GaveUp
}

// IsOfCalls reports whether gRPC calls fail with a server error. Their HTTP status is 200.
func (f Failure) IsOfCalls() bool { return f.Reason == outcome.ServerError.String() && f.Detail != "" }

// addDetails says for each app whose clients find no backend why that is so. A failure is reported for a while after
// its end, so it keeps its last detail if a backend has room again. It also adds the gRPC status of server errors.
func (m *Monitor) addDetails(r report, snap *mesh.Snapshot, now time.Time) {
	for app, f := range r.failing {
		switch f.Reason {
		case outcome.NoBackend.String():
			f.Detail = cmp.Or(m.whyNoBackend(cmp.Or(f.target, app), snap, now), m.latest.Load().failing[app].Detail)
		case outcome.ServerError.String():
			f.Detail = m.server.Clients().Of(cmp.Or(f.target, app)).CallStatus()
		}
		r.failing[app] = f
	}
}

// whyNoBackend returns the present detail for an app, or "" if a new client may find a backend.
func (m *Monitor) whyNoBackend(app string, snap *mesh.Snapshot, now time.Time) string {
	var down, drained, sleeps, unresolved bool
	full, hasRoom := map[string]bool{}, map[string]bool{} // by app
	service := snap.Service(app)
	apps := slices.DeleteFunc(service.ServingApps(), func(other string) bool { return dispatch.OnlyByRule(&service, other) })
	if app == "" {
		isElsewhere := func(other string) bool { return !dispatch.AtDefault(snap, "", other) }
		apps = append(apps, slices.DeleteFunc(slices.Collect(snap.Apps(mesh.Existing)), isElsewhere)...)
	}
	for b := range snap.OfApp(apps...) {
		if b.IsUnresolved() {
			unresolved = true
			continue
		}
		switch _, _, why := m.router.Load(b, now); why {
		case route.Deleted:
		case route.Full:
			full[b.App] = true
		case route.Draining, route.Unhealthy:
			drained = true
		case route.Down, route.Ejected, route.Expired, route.Failing:
			down = true
		case route.Asleep, route.Starting:
			sleeps = true
		default:
			hasRoom[b.App] = true
		}
	}
	maps.DeleteFunc(full, func(app string, _ bool) bool { return hasRoom[app] })
	switch {
	case len(full) > 0: // its clients do not go to a canary or a fallback that has room
		return backendsFull
	case len(hasRoom) > 0:
		return ""
	case sleeps:
		return backendsAsleep
	case unresolved && !down:
		return backendsUnresolved
	case down && drained:
		return backendsMixed
	case down:
		return backendsDown
	case drained:
		return backendsDrained
	}
	return backendsMissing
}
