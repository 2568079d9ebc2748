package meshwide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
	"github.com/rs/zerolog"
)

const ringSize, ringDelay = 12, 100 * time.Millisecond

// ring is a mesh in which a message reaches only the two neighbours of its sender.
type ring struct {
	t        *testing.T
	list     poplist.List
	pops     map[string]*ringPOP
	messages atomic.Int64
}

type ringPOP struct {
	ring   *ring
	paths  map[string]poplist.Path
	table  *ratelimit.Table
	limits *meshwide.RateLimits
}

func (p *ringPOP) POPs() *poplist.List { return &p.ring.list }

func (p *ringPOP) Send(peer, _ string, body []byte) {
	if _, hasStream := p.paths[peer]; !hasStream {
		return
	}
	p.ring.messages.Add(1)
	time.AfterFunc(ringDelay, func() {
		if err := p.ring.pops[peer].limits.Receive(body); err != nil {
			p.ring.t.Error(err)
		}
	})
}

// newRing starts the POPs. The POP with the number silent takes reports and passes none on.
func newRing(t *testing.T, snap *mesh.Snapshot, isLarge bool, silent int) *ring {
	r := &ring{t: t, pops: map[string]*ringPOP{}}
	name := func(i int) string { return fmt.Sprintf("p%02d", (i+ringSize)%ringSize) }
	for i := range ringSize {
		member := poplist.POP{Name: name(i), Alive: true}
		r.list.Alive = append(r.list.Alive, member)
		path := poplist.Path{IsNeighbour: isLarge && i != silent}
		p := &ringPOP{ring: r, table: ratelimit.NewTable(time.Now()), paths: map[string]poplist.Path{name(i - 1): path, name(i + 1): path}}
		p.limits = meshwide.NewRateLimits(meshwide.RateLimitsConfig{Self: name(i), Peers: p, MeshTime: time.Now, Snapshot: func() *mesh.Snapshot { return snap },
			Paths: func() map[string]poplist.Path { return p.paths }}, p.table, zerolog.Nop())
		r.pops[name(i)] = p
	}
	r.list.Peers = r.list.Alive
	for _, p := range r.pops {
		go p.limits.Run(t.Context())
	}
	return r
}

// expectBans checks how many POPs have a ban after 2 s, and that no message is sent after that.
func (r *ring) expectBans(want int) {
	r.t.Helper()
	time.Sleep(2 * time.Second)
	got, sent := 0, r.messages.Load()
	for _, p := range r.pops {
		if slices.ContainsFunc(p.table.Limited(time.Now()), func(c ratelimit.Limited) bool { return c.Banned }) {
			got++
		}
	}
	if time.Sleep(time.Second); got != want || r.messages.Load() != sent {
		r.t.Errorf("%d POPs have the ban, want %d; %d messages came later", got, want, r.messages.Load()-sent)
	}
}

func TestBanAndLiftAreRelayed(t *testing.T) {
	list, err := httproute.Parse("/ rate_limit=1/1h ban=1h")
	if err != nil {
		t.Fatal(err)
	}
	limit, _ := list[0].Limit()
	for name, c := range map[string]struct {
		isLarge      bool
		silent, want int
	}{"large mesh": {true, -1, ringSize}, "around a silent POP": {true, 2, ringSize}, "not in a small mesh": {false, -1, 3}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(loops.UntilTick(10 * time.Second)) // so that no POP repeats its bans during the test
				r := newRing(t, &mesh.Snapshot{Services: []mesh.Service{{App: "web", Routes: list}}}, c.isLarge, c.silent)
				for range 2 {
					r.pops["p00"].table.Take(ratelimit.Request{App: "web", Client: netip.MustParseAddr("192.0.2.1")}, []httproute.RateLimit{limit}, time.Now())
				}
				r.expectBans(c.want)
				if _, err := r.pops["p00"].limits.Unban("192.0.2.1"); err != nil {
					t.Fatal(err)
				}
				r.expectBans(0)
			})
		})
	}
}
