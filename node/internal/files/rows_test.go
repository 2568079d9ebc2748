package files_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/files"
)

func TestEachPOPHasFiftyDirectories(t *testing.T) {
	snap := &mesh.Snapshot{Self: mesh.POP{Node: "self"}}
	free := func(pop string) (netip.AddrPort, error) {
		return files.FreeAddr(snap, pop, func(netip.AddrPort) bool { return false })
	}
	for i := range 50 {
		addr, err := free("eu")
		b := mesh.Backend{ID: fmt.Sprint(i), At: "eu", Addr: addr, Files: "/srv"}
		if err != nil || int(addr.Port()) != 7950+i || files.CheckRow(snap, &b) != nil {
			t.Fatalf("directory %d gets %s: %v, %v", i, addr, err, files.CheckRow(snap, &b))
		}
		meshtest.AddBackends(&snap.Backends, b)
	}
	if addr, err := free("eu"); err == nil {
		t.Errorf("directory 51 gets %s", addr)
	}
	extra := mesh.Backend{ID: "extra", At: "eu", Addr: netip.MustParseAddrPort("127.0.0.1:9000"), Files: "/srv"}
	if err := files.CheckRow(snap, &extra); err == nil || !strings.Contains(err.Error(), "at most 50") {
		t.Errorf("directory 51 with an address: %v", err)
	}
	if addr, err := free("us"); err != nil || addr.Port() != 7950 {
		t.Errorf("another POP gets %s: %v", addr, err)
	}
}

func TestDirectoryOfEveryPOPIsDownOnlyWhereItFails(t *testing.T) {
	faults := []mesh.Fault{{POP: "us", Kind: mesh.FaultDirectory, Backend: "static", Error: "it does not exist"}}
	for _, c := range []struct {
		at, self string
		down     bool
	}{{"us", "eu", true}, {"", "us", true}, {"", "eu", false}} {
		if got := files.FaultOf(&mesh.Backend{ID: "static", At: c.at}, c.self, faults); (got != "") != c.down {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
