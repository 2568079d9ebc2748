package losses

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

// connectingTime is the time for which clients may still be connecting to a backend that has just gone
// out of service.
const connectingTime = 10 * time.Second

// Server has the connections of the clients.
type Server interface {
	// End ends the connections for which matches returns true, and returns them.
	End(ctx context.Context, reason proxy.EndReason, matches func(*proxy.Connection) bool) ([]proxy.Connection, error)
}

// Ender ends the open connections to backends that are down, drained or no longer needed as a fallback, for the
// services that want it, and those to the former address of a primary.
// It must not be used by several goroutines at the same time.
type Ender struct {
	router *route.Router
	server Server
	older  *upgrade.DrainingProcesses
	log    zerolog.Logger

	lost      upgrade.Lost // see findLost
	changedAt time.Time    // when lost last changed
}

// NewEnder returns an Ender for the connections of server, and of the processes from before an upgrade.
func NewEnder(router *route.Router, server Server, older *upgrade.DrainingProcesses, log zerolog.Logger) *Ender {
	return &Ender{router: router, server: server, older: older, log: log}
}

// End ends such connections. It reports whether it must be called again soon, because there may be more.
func (e *Ender) End(ctx context.Context) (again bool) {
	now, snap := time.Now(), e.router.Snapshot()
	lost := e.findLost(snap, now)
	if e.older.SetLost(lost); lost == nil {
		return false
	}
	if !maps.EqualFunc(lost, e.lost, slices.Equal) {
		e.lost, e.changedAt = lost, now
	}
	var removedHasClients atomic.Bool // the event stream of a job ends only in a later call
	ended, err := EndLost(ctx, e.server, lost, func(c *proxy.Connection, drained bool) bool {
		s, ok := snap.BackendService(c.App)
		ends := ok && (drained && s.EndConnections.Drained && !hasRowInUse(snap, c.Backend) || e.hasOtherPrimary(snap, c))
		if ends {
			removedHasClients.Store(true)
		}
		return ends && e.router.Snapshot() == snap // otherwise the backend or the policy may be new
	})
	if ended > 0 {
		e.log.Info().Int("connections", ended).Msg("connections ended: their backends are down or drained, or have moved")
	}
	again = removedHasClients.Load()
	for id := range lost { // a request that goes on may yet become a stream
		again = again || lost.IsDrained(id) && e.hasClients(id)
	}
	return again || err != nil || now.Sub(e.changedAt) < connectingTime || e.router.Snapshot() != snap
}

// hasRowInUse reports whether a backend that the snapshot lacks comes from a row with a host name that is not drained.
// Then it is a replica that has left DNS or has no verdict, or the option spread has changed.
func hasRowInUse(snap *mesh.Snapshot, id string) bool {
	if row, _, isReplica := mesh.ParseReplicaID(id); isReplica {
		id = row
	}
	if b, _, ok := snap.LeftOut(id); ok {
		return b.Spread && !isDrained(b)
	}
	b, ok := mesh.SampleBackend(snap, id)
	return ok && b.Host != "" && !isDrained(b)
}

// hasOtherPrimary reports whether the app has a primary, unless that is the connection's server and only spread has changed.
func (e *Ender) hasOtherPrimary(snap *mesh.Snapshot, c *proxy.Connection) bool {
	primary, ok := snap.Backend(e.router.Primary(c.App))
	return ok && (mesh.ServerID(primary) != c.Server || !hasRowInUse(snap, c.Backend))
}

func (e *Ender) hasClients(backend string) bool {
	slots := e.router.Slots.Get(backend).Connections() // first, because a request can become a free stream
	streams, _ := e.router.Streams(backend)
	return slots+streams.Free > 0
}

// EndLost ends the connections that lost names, and returns their number. endsRemoved decides about backends that
// lost lacks, once for a cut and once for a drain. It may be nil.
func EndLost(ctx context.Context, server Server, lost upgrade.Lost, endsRemoved func(c *proxy.Connection, drained bool) bool) (int, error) {
	matches := func(drained bool) func(*proxy.Connection) bool {
		return func(c *proxy.Connection) bool {
			if _, serves := lost[c.Backend]; serves {
				return lost.IsDrained(c.Backend) == drained && lost.Has(c.App, c.Backend, c.Server)
			}
			return endsRemoved != nil && endsRemoved(c, drained)
		}
	}
	cut, cutErr := server.End(ctx, proxy.BackendOut, matches(false))
	drained, err := server.End(ctx, proxy.BackendDrained, matches(true))
	return len(cut) + len(drained), cmp.Or(cutErr, err)
}

// findLost returns the connections that must end. It has a key for each backend of a service that ends
// connections, and is nil if there is no such service.
func (e *Ender) findLost(snap *mesh.Snapshot, now time.Time) upgrade.Lost {
	leaving := map[string][]string{} // by app of the backends: the apps whose clients must leave them all
	for _, s := range snap.Services {
		if s.EndConnections == (mesh.EndConnections{}) && s.Checks != mesh.ChecksPrimary {
			continue
		}
		for _, app := range append(s.ServingApps(), s.App) {
			leaving[app] = append(leaving[app], e.leavingFallback(snap, &s, app, now)...)
		}
	}
	if len(leaving) == 0 {
		return nil
	}
	lost := upgrade.Lost{}
	for b := range snap.Backends.OfApp(slices.Collect(maps.Keys(leaving))...) {
		apps := leaving[b.App]
		lost[b.ID] = apps
		if s, _ := snap.BackendService(b.App); e.isLost(b, s.EndConnections, now) {
			lost[b.ID] = []string{""}
		} else if s.EndConnections.Drained && isDrained(b) {
			lost[b.ID] = []string{"", upgrade.Drained}
		} else if b.Checks == mesh.ChecksPrimary {
			lost[b.ID] = append(slices.Clip(apps), upgrade.Except(mesh.ServerID(b)))
		}
	}
	return lost
}

// leavingFallback returns the App of the service's connections if app is its fallback and they must leave that.
func (e *Ender) leavingFallback(snap *mesh.Snapshot, s *mesh.Service, app string, now time.Time) []string {
	isFallback := app == s.Fallback && !slices.Contains(dispatch.To(snap, s, "").Regular(), app)
	switch {
	case !isFallback, !s.EndConnections.Fallback, e.router.NeedsFallback(s.App, now), e.router.RuleNeedsFallback(s.App, now):
		return nil
	case len(s.Listen) == 0 && len(snap.Service(app).Listen) == 0: // the default listener names the app of the backend
		return []string{s.App, app}
	}
	return []string{s.App}
}

// isDrained reports whether a backend is drained, disabled or removed.
func isDrained(b *mesh.Backend) bool { return b.Draining || !b.Healthy || b.Deleted }

// isLost reports whether a backend is out of service in a way for which its connections must end at once.
func (e *Ender) isLost(b *mesh.Backend, setting mesh.EndConnections, now time.Time) bool {
	if b.Checks == mesh.ChecksPrimary {
		if primary := e.router.Primary(b.App); primary != "" && primary != b.ID || slices.Contains(e.router.Down(), b.ID) {
			return true // also if it is drained, or has no verdict
		}
		setting.Down = true
	}
	switch _, _, why := e.router.Load(b, now); why {
	case route.Down:
		lacksVerdicts := mesh.Spreads(b)
		return setting.Down && !lacksVerdicts && !e.router.Doubts(b.App) // in a panic, new clients are sent there, too
	case route.Failing, route.Expired:
		return setting.Down
	case route.Unhealthy, route.Draining, route.Deleted:
		isDown := setting.Down && slices.Contains(e.router.Down(), b.ID)
		return setting.Drained && (isDown || b.Checks == mesh.ChecksPrimary)
	}
	return false
}
