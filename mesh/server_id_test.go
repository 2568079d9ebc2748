package mesh_test

import (
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestEachServerHasItsOwnNumber(t *testing.T) {
	seen := map[uint64]string{0: "no server"}
	for _, addr := range []string{"10.0.0.1:5432", "10.0.0.2:5432", "10.0.0.1:5433", "10.0.0.2:5431", "[fd00::1]:5432", "[fd01::1]:5432"} {
		for _, pop := range []string{"", "eu", "ue"} {
			id := mesh.ServerID(&mesh.Backend{Addr: netip.MustParseAddrPort(addr), Through: pop})
			if seen[id] != "" {
				t.Errorf("%s through %q has the number of %s", addr, pop, seen[id])
			}
			seen[id] = addr + " " + pop
		}
	}
}

func BenchmarkOf(b *testing.B) {
	backend := &mesh.Backend{Addr: netip.MustParseAddrPort("10.0.0.1:5432")}
	for b.Loop() {
		mesh.ServerID(backend)
	}
}
