package admin

import (
	"net/netip"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/guards"
)

func TestDraftKeepsTheLoopbackAddressOfAName(t *testing.T) {
	unresolved := netip.AddrPortFrom(netip.Addr{}, 6379)
	before := &mesh.Snapshot{Backends: mesh.NewBackends(mesh.Backend{ID: "web", Host: "myhost", Addr: netip.MustParseAddrPort("127.0.1.1:3000")})}
	after := &mesh.Snapshot{Backends: mesh.NewBackends(mesh.Backend{ID: "db", Host: "myhost", Addr: unresolved}, mesh.Backend{ID: "far", Host: "other", Addr: unresolved})}
	got := withKnownAddrs(before, after).Backends
	if !guards.MayTrust(got.Get("db")) || guards.MayTrust(got.Get("far")) {
		t.Errorf("db is at %s, and far at %s", got.Get("db").Addr, got.Get("far").Addr)
	}
}
