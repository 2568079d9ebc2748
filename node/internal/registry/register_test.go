package registry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/loopguard"
	"github.com/rs/zerolog"
)

func TestIsBeside(t *testing.T) {
	networks := []netip.Prefix{netip.MustParsePrefix("10.0.0.1/24"), netip.MustParsePrefix("172.17.0.1/16")}
	for _, tc := range []struct {
		name, agent string
		want        bool
	}{
		{"loopback", "127.0.0.1", true},
		{"an address of the machine", "10.0.0.1", true},
		{"a container in the backend's network", "172.17.0.3", true},
		{"the next machine, which has its own containers", "10.0.0.2", false},
		{"another network", "192.0.2.1", false},
	} {
		agent := agentHost{addr: netip.MustParseAddr(tc.agent), popNetworks: func() []netip.Prefix { return networks }}
		if got := agent.isBeside(netip.MustParseAddr("172.17.0.2")); got != tc.want {
			t.Errorf("agent at %s: got %v", tc.name, got)
		}
	}
}

// TestMarksOfAgents registers a second app while the only agent of the first one restarts.
func TestMarksOfAgents(t *testing.T) {
	store, cfg := openStore(t), testConfig
	router, loader := newRouter(store)
	cfg.LoopGuard = new(loopguard.Guard)
	cfg.Write = func(ctx context.Context, fn func(*sqlite.Tx) error) error {
		return errors.Join(store.Write(ctx, fn), loader.Refresh(ctx))
	}
	r := New(cfg, router, store, loader, testReplication{}, zerolog.Nop())
	err := cfg.Write(t.Context(), func(tx *sqlite.Tx) error { return Unregister(tx, "a", netip.AddrPort{}) })
	for _, app := range []string{"db", "cache", "web"} {
		err = errors.Join(err, r.Register(t.Context(), api.Registration{ID: &app, App: &app, Region: new("sa"), Addr: new("10.0.0.1:80")}))
	}
	if closed := slices.Sorted(maps.Keys(router.Snapshot().OffDefault)); err != nil || !slices.Equal(closed, []string{"cache", "db"}) {
		t.Errorf("closed apps: %v; error: %v", closed, err)
	}
}

func TestOnlyADisabledBackendOutlastsItsAgent(t *testing.T) {
	for name, healthy := range map[string]int{"disabled": 0, "enabled": 1} {
		for _, unregisters := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " unregisters=", unregisters), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testEndOfAgent(t, healthy, unregisters) })
			})
		}
	}
}

func testEndOfAgent(t *testing.T, healthy int, unregisters bool) {
	store, cfg := openStore(t), testConfig
	router, loader := newRouter(store)
	cfg.LoopGuard = new(loopguard.Guard)
	cfg.TTL = func() time.Duration { return 2 * time.Second }
	cfg.Write = func(ctx context.Context, fn func(*sqlite.Tx) error) error {
		return errors.Join(store.Write(ctx, fn), loader.Refresh(ctx))
	}
	r := New(cfg, router, store, loader, testReplication{}, zerolog.Nop())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	registration := api.Registration{ID: new("b"), App: new("web"), Region: new("sa"), Addr: new("10.0.0.1:80")}
	must(r.Register(t.Context(), registration))
	must(cfg.Write(t.Context(), func(tx *sqlite.Tx) error { return tx.Put(sqlite.Backends, "b", map[string]any{"healthy": healthy}) }))

	if unregisters {
		must(cfg.Write(t.Context(), func(tx *sqlite.Tx) error { return Unregister(tx, "b", netip.AddrPort{}) }))
		if b, exists := router.Snapshot().Backend("b"); exists && !b.Failing() {
			t.Error("clients would go to the backend if it were enabled now")
		}
		if _, err := r.Heartbeat(t.Context(), "b", api.Heartbeat{}); !errors.Is(err, api.ErrNotFound) {
			t.Errorf("a heartbeat without a new registration: %v", err)
		}
	}
	for range 25 {
		time.Sleep(time.Second)
		r.evaluateExpiry(t.Context())
		r.writeAndDelete(t.Context())
		must(loader.Refresh(t.Context()))
	}
	var counts api.BackendCounts
	Count(router.Snapshot(), &counts)
	if _, exists := router.Snapshot().Backend("b"); exists != (healthy == 0) || counts.ExpiredDisabled != 1-healthy {
		t.Errorf("after twelve TTLs: exists %v, counts %+v", exists, counts)
	}
	must(r.Register(t.Context(), registration))
	if b := router.Snapshot().Backends.Get("b"); b.Healthy != (healthy == 1) || b.Failing() || b.Expired {
		t.Errorf("after the next registration: %+v", b)
	}
}
