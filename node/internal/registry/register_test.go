package registry

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"testing"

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
