package meshwide_test

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
	"github.com/rs/zerolog"
)

// peers records to which POPs messages go.
type peers struct {
	list  poplist.List
	paths map[string]poplist.Path

	mu sync.Mutex
	to map[string]bool
}

func (p *peers) POPs() *poplist.List { return &p.list }

func (p *peers) Send(peer, _ string, _ []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.to[peer] = true
}

func (p *peers) expect(t *testing.T, during time.Duration, want ...string) {
	t.Helper()
	time.Sleep(during)
	p.mu.Lock()
	defer p.mu.Unlock()
	if got := slices.Sorted(maps.Keys(p.to)); !slices.Equal(got, want) {
		t.Errorf("messages go to %q, want %q", got, want)
	}
	clear(p.to)
}

func TestNewsGoToAllAndRepetitionsToTwo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		others := &peers{paths: map[string]poplist.Path{}, to: map[string]bool{}}
		for _, name := range []string{"a", "b", "d", "far", "z"} {
			p := poplist.POP{Name: name, Alive: true}
			if others.list.Alive = append(others.list.Alive, p); name != "far" {
				others.paths[name] = poplist.Path{}
			}
		}
		list, err := httproute.Parse("/ rate_limit=100/1h ban=1m")
		if err != nil {
			t.Fatal(err)
		}
		snap, table := &mesh.Snapshot{Services: []mesh.Service{{App: "web", Routes: list}}}, ratelimit.NewTable(time.Now())
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go meshwide.NewRateLimits(meshwide.RateLimitsConfig{Self: "c", Peers: others, MeshTime: time.Now, Snapshot: func() *mesh.Snapshot { return snap },
			Paths: func() map[string]poplist.Path { return others.paths }}, table, zerolog.Nop()).Run(ctx)
		send := func(n int) {
			for limit, _ := list[0].Limit(); n > 0; n-- {
				table.Take(ratelimit.Request{App: "web", Client: netip.MustParseAddr("192.0.2.1")}, []httproute.RateLimit{limit}, time.Now())
			}
		}
		others.expect(t, time.Hour)
		send(1)
		others.expect(t, time.Minute)
		send(200)
		others.expect(t, 300*time.Millisecond, "a", "b", "d", "z")
		others.expect(t, 2*time.Minute, "b", "d")
		others.expect(t, time.Hour)
	})
}
