package links

import (
	"net"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

func TestLinkHoldsNoSnapshot(t *testing.T) {
	for _, service := range []mesh.Service{{App: "web"}, {App: "web", HTTP: mesh.HTTP1}} { // with a slot, and with a gate
		backend, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer backend.Close()
		router := route.NewRouter(affinity.NewAddresses(0, 1))
		publish := func() weak.Pointer[mesh.Snapshot] {
			snap := linkSnapshot()
			b, _ := snap.Backend("ours")
			b.Addr, b.HardLimit, snap.Services[0].HTTP = backend.Addr().(*net.TCPAddr).AddrPort(), 5, service.HTTP
			router.Update(snap, time.Now())
			return weak.Make(snap)
		}
		old := publish()
		cfg := Config{Gates: new(backlog.Gates), ConnectTimeout: func() time.Duration { return time.Minute }}
		far := New(cfg, nil, router, nil, zerolog.Nop())
		far.UseProxy(roomyProxy{})
		defer far.Close()
		near := New(cfg, &silentFirst{listedPOPs{list: *listOf("eu2")}, far.Mux}, router, nil, zerolog.Nop())
		defer near.Close()
		client, err := near.Dial(t.Context(), "eu2", "ours")
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		publish()
		for began := time.Now(); old.Value() != nil; runtime.GC() {
			if time.Since(began) > 20*time.Second {
				t.Fatalf("with HTTP %q, the old snapshot stays in memory", service.HTTP)
			}
		}
	}
}
