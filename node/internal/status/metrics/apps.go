package metrics

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

var (
	descAppBackends = desc("app_backends", "Backends of the app in the region, except backends that an operator has taken out of service.", "app", "region")
	descAppUp       = desc("app_backends_up", "Backends of the app in the region that take new connections.", "app", "region")
	descAppAsleep   = desc("app_backends_asleep", "Backends of the app in the region that their agents start if clients wait.", "app", "region")
	descAppStarting = desc("app_backends_starting", "Backends of the app in the region that their agents have started, and that are not up yet.", "app", "region")
	descStartWaits  = desc("start_waits_total", "Connections and requests that have waited for a sleeping backend to start.", "app")
	descStartTime   = desc("start_wait_seconds_total", "Time that connections and requests have waited for a sleeping backend to start.", "app")
	descAppLost     = desc("app_backends_taken_away", "Serving backends that the app lost through a change. Reported only if it lost most of them.", "app")
	descAppConns    = desc("app_connections", "Connections of this POP to the app's backends in the region.", "app", "region")
	descAppStreams  = desc("app_streams", "WebSockets and event streams of this POP at backends with a hard limit. Their slot is held, or free by --free-streams.", "app", "region", "slot")
)

// appSums are the sums over the backends of an app in a region.
type appSums struct {
	backends, up     int
	asleep, starting int
	connections      int64
	streams          occupancy.Streams
}

// apps collects the sums. Unlike the metrics of single backends, they exist however many backends
// there are. A service without backends has them with the region "".
func (c *collector) apps(out page) {
	snap, now, sums := c.parts.Router.Snapshot(), time.Now(), map[reports.AppRegion]*appSums{}
	for _, s := range snap.Services {
		sums[reports.AppRegion{App: s.App}] = &appSums{}
	}
	streams := c.parts.Router.Slots.Streams()
	for b := range snap.Backends.All() {
		place := reports.AppRegion{App: b.App, Region: b.Region}
		s := sums[place]
		if s == nil {
			s = &appSums{}
			delete(sums, reports.AppRegion{App: b.App})
			sums[place] = s
		}
		own, _, why := c.parts.Router.Load(b, now)
		s.connections += own
		s.streams = s.streams.Plus(streams[b.ID])
		if b.IsEnabled() && !b.Draining {
			s.backends++
		}
		switch why {
		case route.Included:
			s.up++
		case route.Asleep:
			s.asleep++
		case route.Starting:
			s.starting++
		}
	}
	for app, wait := range c.parts.Router.Waiters().Waits.ByApp() {
		out.counter(descStartWaits, float64(wait.Clients), app)
		out.counter(descStartTime, wait.Time.Seconds(), app)
	}
	for _, w := range c.parts.Losses.Warnings() {
		out.gauge(descAppLost, float64(w.Lost), w.App)
	}
	for place, s := range sums {
		out.gauge(descAppBackends, float64(s.backends), place.App, string(place.Region))
		out.gauge(descAppUp, float64(s.up), place.App, string(place.Region))
		out.gauge(descAppAsleep, float64(s.asleep), place.App, string(place.Region))
		out.gauge(descAppStarting, float64(s.starting), place.App, string(place.Region))
		out.gauge(descAppStreams, float64(s.streams.Held), place.App, string(place.Region), "held")
		out.gauge(descAppStreams, float64(s.streams.Free), place.App, string(place.Region), "free")
		out.gauge(descAppConns, float64(s.connections), place.App, string(place.Region))
	}
}
