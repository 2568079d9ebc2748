package registry

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestDownCountsOnlyInAWorkingApp(t *testing.T) {
	for name, c := range map[string]struct {
		service mesh.Service
		down    []string
		want    int
	}{
		"one works":     {mesh.Service{}, []string{"a", "b"}, 2},
		"strict checks": {mesh.Service{Checks: mesh.ChecksStrict}, []string{"a", "b"}, 2},
		"none works":    {mesh.Service{}, []string{"a", "b", "c"}, 0},
		"none passes":   {mesh.Service{Checks: mesh.ChecksStrict}, []string{"a", "b", "c"}, 0},
		"panic mode":    {mesh.Service{Panic: new(int64(50))}, []string{"a", "b"}, 0},
		"standbys":      {mesh.Service{Checks: mesh.ChecksPrimary}, []string{"a", "b"}, 0},
	} {
		c.service.App = "db"
		snap, now := &mesh.Snapshot{Services: []mesh.Service{c.service}}, time.Now()
		var verdicts []route.HealthStatus
		for _, id := range []string{"a", "b", "c"} {
			meshtest.AddBackends(&snap.Backends, mesh.Backend{
				ID: id, App: "db", Region: "eu", Addr: netip.MustParseAddrPort("192.0.2.1:5432"), Healthy: true, Weight: 1,
				Checks: c.service.Checks, Registration: &mesh.Registration{},
			})
			verdicts = append(verdicts, route.HealthStatus{Backend: id, Down: slices.Contains(c.down, id)})
		}
		r := &Registry{router: route.NewRouter(affinity.NewAddresses(0, 0))}
		r.router.Update(snap, now)
		r.router.Judge(verdicts, now)
		if got := r.downInWorkingApps(snap, now); len(got) != c.want {
			t.Errorf("%s: %v count as down, want %d backends", name, got, c.want)
		}
	}
}
