package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/hostnames"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Backends implements api.POP.
func (a *Admin) Backends(context.Context) (api.BackendList, error) {
	states := a.statesAt(time.Now())
	snap := states.snap
	l := api.BackendList{Backends: make([]api.Backend, 0, snap.Backends.Len()), Problems: hostnames.InvalidRows(snap)}
	for b := range snap.Backends.All() {
		l.Backends = append(l.Backends, a.view(b, states))
	}
	for _, b := range snap.Left {
		if !b.Addr.IsValid() { // a name without an address
			at, _ := slices.BinarySearchFunc(l.Backends, b.ID, func(b api.Backend, id string) int { return cmp.Compare(b.ID, id) })
			l.Backends = slices.Insert(l.Backends, at, a.view(&b, states))
		}
	}
	l.Total = len(l.Backends)
	return l, nil
}

// Backend implements api.POP.
func (a *Admin) Backend(_ context.Context, id string) (api.Backend, error) {
	states := a.statesAt(time.Now())
	switch all := mesh.BackendsNamedOrLeftOut(states.snap, id); {
	case len(all) == 0:
		return api.Backend{}, api.NotFound("backend", id)
	case all[0].ID == id:
		return a.view(all[0], states), nil
	default:
		return a.rowView(all, states), nil
	}
}

// rowView adds up the replicas of a row. The state and the checks are those of the best replica.
func (a *Admin) rowView(all []*mesh.Backend, states states) api.Backend {
	row := a.view(all[0], states)
	for _, b := range all[1:] {
		v := a.view(b, states)
		if mesh.IsBetterState(v.State, row.State) {
			row, v = v, row
		}
		row.Connections += v.Connections
		row.Own += v.Own
		row.HeldStreams += v.HeldStreams
		row.FreeStreams += v.FreeStreams
	}
	row.ID, row.Row, row.IP, row.Replicas = row.Row, "", "", len(all)
	return row
}

func (a *Admin) view(b *mesh.Backend, states states) api.Backend {
	now := states.now
	own, n, _ := a.router.Load(b, now)
	state := states.of(b)
	why := route.Exclusion(state.Name)
	_, streams := a.router.Streams(b.ID)
	v := api.Backend{
		ID: b.ID, Row: b.Row, App: b.App, Region: string(b.Region), Addr: b.HostPort(), POP: b.At, Port: b.Addr.Port(), Healthy: b.Healthy,
		Weight: b.Weight, SoftLimit: b.SoftLimit, HardLimit: b.HardLimit, HeldStreams: streams.Held, FreeStreams: streams.Free,
		Connections: n, Own: own, State: state.Name, Country: b.Country, Checks: a.cfg.Health.Verdicts(b.ID),
	}
	if b.Addr.IsValid() {
		v.IP = b.Addr.Addr().String()
	}
	if b.Check != nil {
		v.HealthCheck = b.Check.String()
	}
	if b.ProxyOut != mesh.ProxyOff {
		v.ProxyProtocol = b.ProxyOut.String()
	}
	if declared := mesh.Tables.Get(sqlite.Backends.Name).Options; len(declared) > 0 {
		v = withOptions(v, b, declared)
	}
	if why == route.Ejected {
		v.EjectedUntil = a.ejectedUntil(b.ID, now).UTC()
	}
	_, addressFault, _ := states.snap.LeftOut(b.ID)
	v.Why = cmp.Or(addressFault, states.filesFault(b), a.exclusionReason(why, b, now))
	a.db.Registry().Describe(&v, b)
	return v
}

// withOptions returns v with the options of b.
func withOptions(v api.Backend, b *mesh.Backend, declared []schema.Column) api.Backend {
	schema.Show(&v, b, declared)
	return v
}
