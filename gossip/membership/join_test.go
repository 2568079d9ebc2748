package membership_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

func TestSeedIsThisNode(t *testing.T) {
	probe := start(t, membership.Config{Node: "probe", Timing: fastTiming})
	at := probe.Addr()
	probe.stop()
	lookups := atomic.Int32{}
	self := func(context.Context, string) ([]netip.Addr, error) {
		lookups.Add(1)
		return []netip.Addr{at.Addr()}, nil
	}
	a := start(t, membership.Config{Node: "a", Bind: at, Timing: fastTiming, Resolve: self, Join: []string{at.String(), fmt.Sprintf("a.example:%d", at.Port())}})
	eventually(t, "the name was looked up", testTimeout, func() bool { return lookups.Load() > 0 })
	a.waitFor(t, "a=alive")
	if w := a.Waiting(); w != "" {
		t.Errorf("the only seed is this node, but it waits: %s", w)
	}
	b := start(t, membership.Config{Node: "b", Timing: fastTiming, Join: []string{at.String()}})
	b.waitFor(t, "a=alive b=alive")
	if n := a.log.count("waiting to join"); n != 0 {
		t.Errorf("a logged %d times that it waits:\n%s", n, a.log)
	}
}

func TestSeedNameAppearsLater(t *testing.T) {
	a := start(t, membership.Config{Node: "a", Timing: fastTiming})
	var known atomic.Bool
	resolve := func(_ context.Context, host string) ([]netip.Addr, error) {
		if host != "a.example" || !known.Load() {
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		}
		return []netip.Addr{a.Addr().Addr()}, nil
	}
	b := start(t, membership.Config{Node: "b", Timing: fastTiming, Resolve: resolve, Join: []string{fmt.Sprintf("a.example:%d", a.Addr().Port())}})
	eventually(t, "b says that the name is unknown", testTimeout, func() bool {
		return strings.Contains(b.Waiting(), "a.example") && strings.Contains(b.Waiting(), "no such host")
	})
	known.Store(true)
	b.waitFor(t, "a=alive b=alive")
	eventually(t, "b stops waiting", testTimeout, func() bool { return b.Waiting() == "" })
	eventually(t, "b logs that it has joined", testTimeout, func() bool { return b.log.count("joined the mesh") == 1 })
	if n := b.log.count("waiting to join"); n != 1 {
		t.Errorf("the same error was logged %d times", n)
	}
}

// The resolver waits 5 s for each name server that is down.
func TestSeedIsFoundAtTheThirdNameServer(t *testing.T) {
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		start(t, membership.Config{Node: "a", Transport: net.Host(hostAddr(0)).Transport(7946)})
		b := start(t, membership.Config{
			Node: "b", Transport: net.Host(hostAddr(1)).Transport(7946), Join: []string{"a.example"},
			Resolve: func(ctx context.Context, _ string) ([]netip.Addr, error) {
				if !loops.Sleep(ctx, 10*time.Second+time.Millisecond) {
					return nil, ctx.Err()
				}
				return []netip.Addr{netip.MustParseAddr(hostAddr(0))}, nil
			},
		})
		b.waitFor(t, "a=alive b=alive")
	})
}

func TestSilentNameServersDoNotDelayOtherSeeds(t *testing.T) {
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		start(t, membership.Config{Node: "a", Transport: net.Host(hostAddr(0)).Transport(7946)})
		b := start(t, membership.Config{
			Node: "b", Transport: net.Host(hostAddr(1)).Transport(7946), Join: []string{"c.example", hostAddr(0)},
			Resolve: func(ctx context.Context, _ string) ([]netip.Addr, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			},
		})
		b.waitForWithin(t, 3*time.Second, "a=alive b=alive")
	})
}

func TestFirstSeedCheckWaitsForASlowName(t *testing.T) {
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		start(t, membership.Config{Node: "named", Transport: net.Host(hostAddr(0)).Transport(7946)})
		start(t, membership.Config{Node: "other", Transport: net.Host(hostAddr(1)).Transport(7946)})
		b := start(t, membership.Config{
			Node: "b", Transport: net.Host(hostAddr(2)).Transport(7946), Join: []string{"mesh.example", hostAddr(1)},
			Resolve: func(ctx context.Context, _ string) ([]netip.Addr, error) {
				if !loops.Sleep(ctx, 5*time.Second) { // the first name server is down
					return nil, ctx.Err()
				}
				return []netip.Addr{netip.MustParseAddr(hostAddr(0))}, nil
			},
		})
		eventually(t, "the seeds are checked", testTimeout, func() bool {
			checked, _, _ := b.Unjoined()
			return checked
		})
		if got := b.statuses(); got != "b=alive named=alive other=alive" {
			t.Errorf("the check has ended with the members %s", got)
		}
	})
}

// The advertised address follows from the addresses of the seeds.
func TestFailedLookupKeepsAddressOfSeed(t *testing.T) {
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		startMesh(t, net, 2, membership.Timing{})
		var lookups atomic.Int32
		c := start(t, membership.Config{
			Node: "c", Transport: net.Host(hostAddr(2)).Transport(7946), Join: []string{"a.example", hostAddr(1)},
			Resolve: func(context.Context, string) ([]netip.Addr, error) {
				if lookups.Add(1) > 1 {
					return nil, errors.New("server misbehaving")
				}
				return []netip.Addr{netip.MustParseAddr(hostAddr(0))}, nil
			},
		})
		eventually(t, "a lookup has failed", testTimeout, func() bool { return lookups.Load() > 2 })
		if got := c.SeedAddrs(); len(got) != 2 {
			t.Errorf("the seeds have the addresses %v, want both", got)
		}
	})
}

func TestSeedComesUpLater(t *testing.T) {
	down := start(t, membership.Config{Node: "a", Timing: fastTiming})
	at := down.Addr()
	down.stop()
	b := start(t, membership.Config{Node: "b", Timing: fastTiming, Join: []string{at.String()}})
	eventually(t, "b says that the seed does not answer", testTimeout, func() bool { return strings.Contains(b.Waiting(), "connection refused") })
	start(t, membership.Config{Node: "a", Bind: at, Timing: fastTiming})
	b.waitFor(t, "a=alive b=alive")
}

// Two seeds that cannot reach each other at first, each with another node, must join when they can,
// although neither is alone.
func TestIslandsMerge(t *testing.T) {
	bubble(t, memnet.Config{Latency: 40 * time.Millisecond, Seed: 1}, func(t *testing.T, net *memnet.Net) {
		for i := range 4 {
			net.Host(hostAddr(i))
		}
		net.Partition(hostAddr(0), hostAddr(1))
		at := func(i int) string { return hostAddr(i) + ":7946" }
		var nodes []*node
		for i, join := range [][]string{{at(0), at(2)}, {at(0)}, {at(0), at(2)}, {at(2)}} {
			nodes = append(nodes, start(t, membership.Config{Node: fmt.Sprint("n", i), Transport: net.Host(hostAddr(i)).Transport(7946), Join: join}))
		}
		nodes[0].waitFor(t, "n0=alive n1=alive")
		nodes[2].waitFor(t, "n2=alive n3=alive")
		time.Sleep(10 * time.Minute)
		net.HealAll()
		for _, n := range nodes {
			n.waitFor(t, "n0=alive n1=alive n2=alive n3=alive")
		}
	})
}

// A node that waits to join logs that at growing intervals, not at every attempt.
func TestWaitingIsQuiet(t *testing.T) {
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		var attempts atomic.Int32
		a := start(t, membership.Config{
			Node: "a", Transport: net.Host(hostAddr(0)).Transport(7946), Join: []string{"b.example"},
			Resolve: func(context.Context, string) ([]netip.Addr, error) {
				attempts.Add(1)
				return nil, errors.New("no server")
			},
		})
		time.Sleep(time.Hour)
		if n := attempts.Load(); n < 80 || n > 150 {
			t.Errorf("%d attempts in an hour, want one in about 37 s", n)
		}
		if n := a.log.count("waiting to join"); n < 4 || n > 8 {
			t.Errorf("%d lines in an hour", n)
		}
		if a.Waiting() != "b.example: no server" {
			t.Errorf("waiting: %q", a.Waiting())
		}
	})
}
