package failures

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/sync/errgroup"
)

// maxChecks is the number of backends that CheckHollow connects to at a time.
const maxChecks = 32

// CheckHollow finds the backends that accept connections and close them without a byte, and notices when they
// work again. It connects to each suspect once a second, until ctx ends.
func (m *Monitor) CheckHollow(ctx context.Context) {
	ticker := loops.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		var checks errgroup.Group
		checks.SetLimit(maxChecks)
		for _, id := range m.router.MayBeHollow() {
			checks.Go(func() error { m.checkBackend(ctx, id); return nil })
		}
		_ = checks.Wait() // no check returns an error
	}
}

func (m *Monitor) checkBackend(ctx context.Context, id string) {
	switch hollow, changed := m.probe(ctx, id); {
	case !changed:
	case hollow:
		m.log.Warn().Str("backend", id).Msg("backend accepts connections and closes them without sending data; its clients go to other backends")
	default:
		m.log.Info().Str("backend", id).Msg("backend is no longer avoided for closing connections early")
	}
}

// probe connects to a suspect, and gives the result to the router.
func (m *Monitor) probe(ctx context.Context, id string) (hollow, changed bool) {
	snap := m.router.Snapshot()
	b, found := snap.Backend(id)
	if !found {
		return false, m.router.SetHollow(id, false)
	}
	service, exists := snap.BackendService(b.App)
	isSite := exists && service.HTTP != ""
	switch {
	case !b.Healthy || b.Deleted:
	case isSite: // one probe decides, also for a TCP service that names the site's app
		hollow = m.server.ClosesAtOnce(ctx, b)
	default:
		closed := m.router.BeginProbe(id)
		if closes, quickly := m.server.ProbeSilently(ctx, b); closes {
			return true, ctx.Err() == nil && closed(quickly)
		}
	}
	if !hollow {
		m.router.SetSpeaksTLS(id, isSite && b.ProxyOut == mesh.ProxyOff && m.server.SpeaksTLS(ctx, b))
	}
	return hollow, ctx.Err() == nil && m.router.SetHollow(id, hollow)
}
