package admin

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
)

func (r *Running) requireRegistry() (*registry.Registry, error) {
	if registered := r.Parts.DB.Registry(); registered != nil {
		return registered, nil
	}
	return nil, replication.ErrNoMesh
}

// Register carries out api.Client.Register.
func (r *Running) Register(ctx context.Context, set api.Registration) (api.Backend, error) {
	if set.ID != nil && set.Addr != nil {
		r.confirm(*set.ID, *set.Addr, set.Failing)
	}
	registered, err := r.requireRegistry()
	if err != nil {
		return api.Backend{}, err
	}
	if err := registered.Register(ctx, set); err != nil {
		return api.Backend{}, err
	}
	b, err := r.Backend(ctx, *set.ID)
	if region := string(mesh.ReachRegion(b.POP)); region != "" && !slices.Contains(slices.Collect(maps.Values(r.cfg.Regions())), region) {
		b.Warnings = append(b.Warnings, "the mesh has no POP in region "+region+", so no client reaches the backend: is --region misspelt?")
	}
	return b, err
}

// Heartbeat carries out api.Client.Heartbeat.
func (r *Running) Heartbeat(ctx context.Context, id string, request api.Heartbeat) (api.Heartbeat, error) {
	r.confirm(id, request.Addr, request.Failing)
	registered, err := r.requireRegistry()
	if err != nil {
		return api.Heartbeat{}, err
	}
	return registered.Heartbeat(ctx, id, request)
}

// Unregister carries out api.Client.Unregister.
func (r *Running) Unregister(ctx context.Context, id string, at netip.AddrPort) error {
	return r.Parts.DB.Write(history.WithAuthor(ctx, history.Author{Via: history.ViaPOP}), func(tx *sqlite.Tx) error {
		return registry.Unregister(tx, id, at)
	})
}

// ReportAgent answers POST /api/v1/agents/{name}.
func (r *Running) ReportAgent(_ context.Context, name string, report api.AgentReport) (api.AgentBackends, error) {
	registered, err := r.requireRegistry()
	if err != nil {
		return api.AgentBackends{}, err
	}
	return registered.ReportAgent(name, report), nil
}

// CheckSettings answers GET /api/v1/checks/{id}.
func (r *Running) CheckSettings(_ context.Context, id, app string, kind mesh.CheckKind) (api.CheckSettings, error) {
	snap := r.router.Snapshot()
	b, ok := snap.Backend(id)
	if !ok || b.App != app {
		b = &mesh.Backend{App: app}
		if s, ok := snap.BackendService(app); ok {
			b.ProxyOut, b.Check, b.Checks = s.ProxyOut, s.Check, s.Checks
		}
	}
	t := monitor.Target(snap, b, mesh.Check{Kind: kind})
	settings := api.CheckSettings{Host: t.Check.Host, Names: t.Names, ProxyProtocol: t.Proxy.String(), H2C: t.H2C, HTTPS: t.HTTPS}
	if b.Check != nil && b.Check.IsHTTP() && b.Checks != mesh.ChecksPrimary { // a healthy standby fails that check
		settings.HTTPCheck = b.Check.String()
	}
	return settings, nil
}

// confirm ends the hold of a backend if its agent says that it is up at the address in its row, also if that cannot
// be written. addr may be "" for that address.
func (r *Running) confirm(id, addr, failing string) {
	b, ok := r.router.Snapshot().Backend(id)
	if ok && failing == "" && (addr == "" || addr == b.Addr.String()) && r.Parts.Unconfirmed.Release(id) {
		r.Parts.DB.Loader().Signal()
	}
}
