package outcomes

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops/ticks"
	"github.com/edgeproxy/edgeproxy/mesh"
	"golang.org/x/sync/errgroup"
)

// maxChecks is the number of backends that CheckHollow connects to at a time.
const maxChecks = 32

// CheckHollow finds the backends that accept connections and close them without a byte, and notices when they
// work again. It connects to each suspect once a second, until ctx ends.
func (m *Monitor) CheckHollow(ctx context.Context) {
	ticker := ticks.NewTicker(time.Second)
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
	b, found := m.router.Snapshot().Backend(id)
	hollow := found && b.Healthy && !b.Deleted && m.server.ClosesAtOnce(ctx, b)
	if found && !hollow {
		s, ok := m.router.Snapshot().BackendService(b.App)
		m.router.SetSpeaksTLS(id, ok && s.HTTP != "" && b.ProxyOut == mesh.ProxyOff && m.server.SpeaksTLS(ctx, b))
	}
	switch {
	case ctx.Err() != nil || !m.router.SetHollow(id, hollow):
	case hollow:
		m.log.Warn().Str("backend", id).Msg("backend accepts connections and closes them without sending data; its clients go to other backends")
	default:
		m.log.Info().Str("backend", id).Msg("backend is no longer avoided for closing connections early")
	}
}
