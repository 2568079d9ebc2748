package meshwide

import (
	"context"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

const followInterval = 2 * time.Second

// Server has the connections of the clients.
type Server interface {
	// End ends the connections for which matches returns true, and returns them.
	End(ctx context.Context, reason proxy.EndReason, matches func(*proxy.Connection) bool) ([]proxy.Connection, error)
	// TryConnect connects to a backend as its clients do, within their timeout.
	TryConnect(ctx context.Context, b *mesh.Backend) (time.Duration, error)
}

// Follower ends the WebSockets and event streams whose key has moved, so that the members of a room meet again.
type Follower struct {
	Router *route.Router
	Server Server
	Log    zerolog.Logger
}

// Run ends such streams until ctx ends.
func (f Follower) Run(ctx context.Context) {
	var running sync.Map
	var probes sync.WaitGroup // a connect timeout can be long, so no pass waits for them
	defer probes.Wait()
	budget := loops.BackgroundBudget(2 * followInterval)
	for loops.Sleep(ctx, loops.UntilTick(followInterval)) {
		if now := time.Now(); f.Router.HasFollowingStreams() && budget.Allows(now) {
			inDoubt := f.endLeftBehind(ctx, now)
			budget.Spend(now, time.Now())
			for _, b := range inDoubt.Range {
				probes.Go(func() { f.probe(ctx, b.(*mesh.Backend), &running) })
			}
		}
	}
}

// endLeftBehind spares the streams whose clients may not reach their key's backend. It returns those backends, by id.
func (f Follower) endLeftBehind(ctx context.Context, now time.Time) *sync.Map {
	var inDoubt sync.Map
	ended, _ := f.Server.End(ctx, proxy.BackendDrained, func(c *proxy.Connection) bool { // fails only if ctx ends
		if isPlacedByKey := c.Reason == route.ReasonKey || c.Reason == route.ReasonHash; !isPlacedByKey || c.Key == 0 {
			return false
		}
		to, isInDoubt := f.Router.KeyMovedTo(route.Query{App: c.App, Client: c.Client.Addr(), Key: c.Key}, c.Backend, now)
		if isInDoubt {
			inDoubt.Store(to.ID, to)
		}
		return to != nil && !isInDoubt
	})
	if len(ended) > 0 {
		f.Log.Info().Int("connections", len(ended)).Msg("connections ended: their affinity keys have moved to other backends")
	}
	return &inDoubt
}

// probe readmits a backend that this POP reaches again. Otherwise a room would stay split until a client tries it.
// running has the ids of the backends that are being probed.
func (f Follower) probe(ctx context.Context, b *mesh.Backend, running *sync.Map) {
	if _, isRunning := running.LoadOrStore(b.ID, nil); isRunning {
		return
	}
	defer running.Delete(b.ID)
	if _, err := f.Server.TryConnect(ctx, b); err == nil {
		f.Router.Readmit(b.ID)
	}
}
