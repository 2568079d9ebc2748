package admin

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/registry"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// registered implements Database with a registry alone.
type registered struct {
	Database
	registry *registry.Registry
}

func (r registered) Registry() *registry.Registry { return r.registry }

// noMesh implements registry.Replication as far as the test needs it.
type noMesh struct{ registry.Replication }

func (noMesh) Now() time.Time { return time.Now() }

// TestCostOfReasons: the reason why one backend has expired takes no look at all backends, as a
// list has it for each. It names the backend that has its address now.
func TestCostOfReasons(t *testing.T) {
	now := time.Now()
	snap := &mesh.Snapshot{}
	for i := range 1000 {
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i / 2 >> 8), byte(i / 2)}), 80) // two at each
		meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: fmt.Sprint(i), Addr: addr, Registration: &mesh.Registration{
			Registered: now.Add(time.Duration(i-1000) * time.Second), Heartbeat: now.Add(time.Duration(i-1000) * time.Second),
		}})
	}
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(snap, now)
	a := New(Config{}, router, registered{registry: registry.New(registry.Config{}, router, nil, nil, noMesh{}, zerolog.Nop())})
	reason := func() string { return a.exclusionReason(route.Expired, snap.Backends.Get("0"), now) }
	if got, want := reason(), "replaced by 1, which registered at the same address"; !strings.HasPrefix(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if n := testing.AllocsPerRun(100, func() { reason() }); n > 10 {
		t.Errorf("%.0f allocations, want at most 10", n)
	}
}
