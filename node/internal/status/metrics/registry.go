package metrics

import (
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
)

var (
	descRegistered    = desc("backends_registered", "Backends that registered themselves.")
	descExpired       = desc("backends_expired", "Registered backends that get no clients because their heartbeats have stopped.")
	descFailing       = desc("backends_failing", "Registered backends that get no clients because their agents report a failure.")
	descRegistrations = desc("registrations_total", "Backend registrations that this POP accepted.")
	descHeartbeats    = desc("heartbeats_total", "Heartbeats that this POP received, by result. unknown means that the backend is not registered.", "result")
	descUnregistered  = desc("registrations_deleted_total", "Registered backends that this POP deleted because their heartbeats had stopped.")
)

func (c *collector) registry(out page) {
	var n api.BackendCounts
	registry.Count(c.parts.Router.Snapshot(), &n)
	out.gauge(descRegistered, float64(n.Registered))
	out.gauge(descExpired, float64(n.Expired))
	out.gauge(descFailing, float64(n.Failing))
	counts := c.parts.Registrations
	out.counter(descRegistrations, float64(counts.Registrations.Load()))
	out.counter(descHeartbeats, float64(counts.Heartbeats.Load()), "ok")
	out.counter(descHeartbeats, float64(counts.Unknown.Load()), "unknown")
	out.counter(descUnregistered, float64(counts.Deleted.Load()))
}
