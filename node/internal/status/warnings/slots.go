package warnings

import (
	"fmt"
	"slices"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

// longQueue is how long a queue must last for a warning. Each burst makes a short one.
const longQueue = 2 * time.Second

// hasLongQueue leaves out the apps whose backends restart, which have warnings of their own, and those with a backend in reserve.
func hasLongQueue(v *view, app string) bool {
	st := v.Requests[app]
	isLong := st.Waiting > 0 && v.now.Sub(st.WaitingSince) >= longQueue
	return isLong && !v.Router.MayWait(route.Query{App: app}, v.now) && !v.Router.HasSleepers(app)
}

func waitingRequests(v *view) (all []api.Warning) {
	for app := range v.Requests {
		if hasLongQueue(v, app) && !v.Router.Occupancy(app, v.now).BlamesStreams(true) {
			all = append(all, queueWarning(v, app))
		}
	}
	return all
}

func queueWarning(v *view, app string) api.Warning {
	st := v.Requests[app]
	if limit := st.Far.NeededLimit(v.now); limit > 0 {
		const text = "%s: requests wait for a slot at POP %s, and hold it for %d ms on the way to %s; " +
			"if that has %d workers, it needs --hard %d; if its limit already covers the round trip, add workers or a backend"
		return api.Warning{App: app, Text: fmt.Sprintf(text, app, v.Self, st.Far.Travel.Milliseconds(), st.Far.Backend, st.Far.Limit, limit)}
	}
	const text = "%s: requests wait for a slot at a full backend, %d of them now at POP %s%s; add a backend, or more workers and a higher --hard"
	inMesh := ""
	if atPeers := v.Outcomes.QueuedAtPeers(app, v.now); atPeers > 0 {
		inMesh = fmt.Sprintf(" and %d in the whole mesh", st.Waiting+atPeers)
	}
	return api.Warning{App: app, Text: fmt.Sprintf(text, app, st.Waiting, v.Self, inMesh)}
}

func overloadedApps(v *view) (all []api.Warning) {
	const text = "%s is overloaded: requests wait for a worker, %d of them now at POP %s; add workers or a backend; " +
		"if the app should add workers by the length of its listen queue, set overload_gate: off"
	for app, o := range v.Overloads {
		if o.Lasted >= longQueue {
			command := withRequests(v, app, "--by status", "edgeproxy backend list")
			all = append(all, api.Warning{App: app, Command: command, Text: fmt.Sprintf(text, app, o.Waiting, v.Self)})
		}
	}
	return all
}

func streamsHoldSlots(v *view) (all []api.Warning) {
	hasStreams := len(v.Router.Slots.Streams()) > 0 // saves a pass over all backends
	for app := range v.Requests {
		requestsWait := hasLongQueue(v, app)
		if !hasStreams && !requestsWait {
			continue
		}
		if o := v.Router.Occupancy(app, v.now); o.BlamesStreams(requestsWait) {
			all = append(all, streamsWarning(v.snap, app, o))
		}
	}
	return all
}

func streamsWarning(snap *mesh.Snapshot, app string, o occupancy.StreamSum) api.Warning {
	text := fmt.Sprintf("%s: WebSockets and event streams hold %d of its %d slots; ", app, o.Streams, o.Slots)
	if hasOption(snap, app, func(s mesh.Service) bool { return s.FreeStreams }) {
		return api.Warning{App: app, Command: "edgeproxy backend list",
			Text: text + "--free-streams does not reach streams from before an upgrade, so raise --hard until they have ended"}
	}
	return api.Warning{App: app, Command: "edgeproxy service set " + shellescape.Quote(app) + " --free-streams",
		Text: text + "if they need no worker, as in Node or Go, set --free-streams; otherwise add workers and raise --hard"}
}

// hasOption reports whether an app has a switch on, or inherits it from each site that leads to it.
func hasOption(snap *mesh.Snapshot, app string, isOn func(mesh.Service) bool) bool {
	target, sites := snap.Service(app), dispatch.RoutedFrom(snap, app)
	lacksOption := func(site string) bool { return !isOn(dispatch.Options(new(snap.Service(site)), &target)) }
	return isOn(target) || len(sites) > 0 && !slices.ContainsFunc(sites, lacksOption)
}
