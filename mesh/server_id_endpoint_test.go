package mesh_test

import (
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestOnlyAnotherTransportChangesTheNumber(t *testing.T) {
	const released = 0x9e171f6602db2147
	b := &mesh.Backend{Addr: netip.MustParseAddrPort("10.0.0.1:80"), At: "us", Through: "us"}
	if got := mesh.ServerID(b); got != released {
		t.Errorf("plain TCP has the number %#x, but older processes have another", got)
	}
	seen := map[uint64]bool{released: true}
	for _, spec := range []mesh.TransportSpec{{Socket: "/a"}, {Socket: "/b"}, {TLS: true}, {TLS: true, Name: "a"}, {TLS: true, Trust: "any"}} {
		if b.Transport = spec.Transport(); seen[mesh.ServerID(b)] {
			t.Errorf("%+v has the number of another server", spec)
		}
		seen[mesh.ServerID(b)] = true
	}
}
