package membership_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/rs/zerolog"
)

// fastTiming is for tests on loopback.
var fastTiming = membership.Timing{
	ProbeInterval: 500 * time.Millisecond, ProbeTimeout: 250 * time.Millisecond, Gossip: 50 * time.Millisecond,
	PushPull: 2 * time.Second, JoinMin: 50 * time.Millisecond, JoinMax: time.Second,
}

func key(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// startThree starts a, b and c on loopback and waits until they have joined.
func startThree(t *testing.T, cfg membership.Config) (a, b, c *node) {
	t.Helper()
	cfg.Timing = fastTiming
	startNode := func(name string, join ...string) *node {
		cfg.Node, cfg.Join = name, join
		cfg.Tags = map[string]string{"region": name + "-land"}
		return start(t, cfg)
	}
	a = startNode("a")
	b, c = startNode("b", a.Addr().String()), startNode("c", a.Addr().String())
	for _, n := range []*node{a, b, c} {
		n.waitFor(t, "a=alive b=alive c=alive")
	}
	return a, b, c
}

func TestLifecycle(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a, b, c := startThree(t, membership.Config{})
	m := a.member("b")
	if m.Addr != b.Addr() || !maps.Equal(m.Tags, map[string]string{"region": "b-land"}) || m.Self {
		t.Errorf("a sees b as %+v", m)
	}
	if !a.member("a").Self || a.member("a").HasRTT {
		t.Errorf("a sees itself as %+v", a.member("a"))
	}
	if a.Addr().Port() == 0 || a.Advertised() != a.Addr() {
		t.Errorf("bound to %s, advertised %s", a.Addr(), a.Advertised())
	}
	eventually(t, "b knows a round trip to a", testTimeout, func() bool { return b.member("a").HasRTT })

	if err := b.SetTags(map[string]string{"region": "b2"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "c sees b's new tags", testTimeout, func() bool { return c.member("b").Tags["region"] == "b2" })
	if err := b.SetTags(map[string]string{"long": strings.Repeat("x", 600)}); err == nil {
		t.Error("600 bytes of tags fit")
	}

	for name, want := range map[string]error{"nobody": membership.ErrUnknownMember, "b": membership.ErrAlive, "a": membership.ErrAlive} {
		if err := a.Forget(name); !errors.Is(err, want) {
			t.Errorf("forget %s: %v, want %v", name, err, want)
		}
	}

	// b leaves, c crashes.
	if err := b.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	a.waitFor(t, "a=alive b=left c=alive")
	c.waitFor(t, "a=alive b=left c=alive")
	b.stop()
	if err := b.Leave(t.Context()); !errors.Is(err, membership.ErrNotRunning) {
		t.Errorf("leave after the end: %v", err)
	}
	c.stop()
	t.Logf("c failed after %v", a.waitFor(t, "a=alive b=left c=failed"))

	for _, name := range []string{"b", "c"} {
		if err := a.Forget(name); err != nil {
			t.Error(err)
		}
	}
	a.waitFor(t, "a=alive")
	select {
	case <-a.Changed():
	default:
		t.Error("Changed has no value after changes")
	}
}

// Forget deletes a member on all nodes. It can join again.
func TestForgetEverywhereAndReturn(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a, b, c := startThree(t, membership.Config{})
	at := c.Addr()
	c.stop()
	a.waitFor(t, "a=alive b=alive c=failed")
	b.waitFor(t, "a=alive b=alive c=failed")
	if err := b.Forget("c"); err != nil {
		t.Fatal(err)
	}
	a.waitFor(t, "a=alive b=alive")
	b.waitFor(t, "a=alive b=alive")
	start(t, membership.Config{Node: "c", Bind: at, Timing: fastTiming, Join: []string{a.Addr().String()}})
	a.waitFor(t, "a=alive b=alive c=alive")
	b.waitFor(t, "a=alive b=alive c=alive")
}

// A live member that is pruned, by serf's own tools or because it came back during the seconds that
// a prune takes, is listed again on all nodes.
func TestForgottenAlive(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		nodes := startMesh(t, net, 4, membership.Timing{})
		if err := nodes[0].Prune("n03"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if nodes[0].log.count("added back to the mesh") == 0 {
			t.Error("n03 was not pruned: this tests nothing")
		}
		for _, n := range nodes {
			n.waitFor(t, "n00=alive n01=alive n02=alive n03=alive")
		}
		nodes[3].stop()
		for _, n := range nodes[:3] {
			n.waitFor(t, "n00=alive n01=alive n02=alive n03=failed")
		}
	})
}

// A node that came back to one part of the mesh, while the other part pruned it, is listed again.
func TestForgottenElsewhere(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	bubble(t, memnet.Config{Seed: 1}, func(t *testing.T, net *memnet.Net) {
		nodes := startMesh(t, net, 5, membership.Timing{})
		nodes[4].stop()
		for _, n := range nodes[:4] {
			n.waitFor(t, "n00=alive n01=alive n02=alive n03=alive n04=failed")
		}
		net.Partition(hostAddr(0), hostAddr(4))
		for range 2 { // serf keeps the second one for the next node that joins with this name
			if err := nodes[1].Prune("n04"); err != nil {
				t.Fatal(err)
			}
		}
		back := start(t, membership.Config{Node: "n04", Transport: net.Host(hostAddr(4)).Transport(7946), Join: []string{hostAddr(0) + ":7946"}})
		time.Sleep(10 * time.Second)
		net.HealAll()
		eventually(t, "n04 joins", testTimeout, func() bool { return nodes[1].member("n04").Status != "" })
		if got := nodes[1].member("n04").Status; got != membership.StatusLeaving {
			t.Errorf("n01 sees n04 %s: this tests nothing", got)
		}
		for _, n := range append(nodes[:4], back) {
			n.waitFor(t, "n00=alive n01=alive n02=alive n03=alive n04=alive")
		}
	})
}

// A node that left or was killed can come back with the same name at another port.
func TestReturn(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a, b, c := startThree(t, membership.Config{})
	if err := b.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.stop()
	c.stop()
	var returned []*node
	for _, name := range []string{"b", "c"} { // c: before its failure is known
		n := start(t, membership.Config{Node: name, Timing: fastTiming, Join: []string{a.Addr().String()}, Tags: map[string]string{membership.NonceTag: "new"}})
		eventually(t, name+" is back with its new address", testTimeout, func() bool {
			m := a.member(name)
			return m.Status == "alive" && m.Addr == n.Addr() && m.Tags[membership.NonceTag] == "new"
		})
		returned = append(returned, n)
	}
	for _, n := range returned {
		n.waitFor(t, "a=alive b=alive c=alive")
		select {
		case x := <-n.Conflicts():
			t.Errorf("%s reports a conflict with its own old address: %v", n.name, x)
		default:
		}
	}
}

func TestKeyChange(t *testing.T) {
	first, second := key(1), key(2)
	a, b, c := startThree(t, membership.Config{Keys: [][]byte{first}})
	nodes := []*node{a, b, c}
	for _, keys := range [][][]byte{{first, second}, {second, first}, {second}} {
		for _, n := range nodes {
			if err := n.SetKeys(keys); err != nil {
				t.Fatal(err)
			}
		}
	}
	// From now on everything is encrypted with the second key.
	if err := c.SetTags(map[string]string{"key": "second"}); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		eventually(t, n.name+" understands the new key", testTimeout, func() bool { return n.member("c").Tags["key"] == "second" })
	}
	late := start(t, membership.Config{Node: "d", Keys: [][]byte{second}, Join: []string{a.Addr().String()}, Timing: fastTiming})
	late.waitFor(t, "a=alive b=alive c=alive d=alive")

	for name, keys := range map[string][][]byte{"short": {key(1)[:16]}, "twice": {first, first}, "none": nil} {
		if err := a.SetKeys(keys); err == nil {
			t.Errorf("SetKeys accepts keys: %s", name)
		}
	}
}

func TestWrongKeyGetsNowhere(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a, _, _ := startThree(t, membership.Config{Keys: [][]byte{key(1)}})
	for name, keys := range map[string][][]byte{"thief": {key(9)}, "naked": nil} {
		x := start(t, membership.Config{Node: name, Keys: keys, Join: []string{a.Addr().String()}, Timing: fastTiming})
		eventually(t, name+" says what it waits for", testTimeout, func() bool { return x.Waiting() != "" })
		t.Logf("%s waits: %s", name, x.Waiting())
		eventually(t, "several attempts", testTimeout, func() bool { return a.log.count("failed to receive") >= 3 })
		if x.statuses() != name+"=alive" || a.statuses() != "a=alive b=alive c=alive" {
			t.Errorf("%s sees %s, a sees %s", name, x.statuses(), a.statuses())
		}
		x.stop()
	}
	open := start(t, membership.Config{Node: "open", Timing: fastTiming})
	if err := open.SetKeys([][]byte{key(1)}); !errors.Is(err, membership.ErrUnencrypted) {
		t.Errorf("encryption switched on while running: %v", err)
	}
}

func TestPortTaken(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for _, taken := range []string{tcp.Addr().String(), udp.LocalAddr().String()} {
		r, err := membership.New(membership.Config{Node: "a", Bind: netip.MustParseAddrPort(taken)}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		err = r.Run(t.Context())
		if !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), taken) {
			t.Errorf("%s is taken: %v", taken, err)
		}
		<-r.Started()
		if r.Members() != nil || !errors.Is(r.Leave(t.Context()), membership.ErrNotRunning) {
			t.Error("a node that could not start claims to run")
		}
		if err := r.Run(t.Context()); err == nil {
			t.Error("Run can be called twice")
		}
	}
}

// A node that leaves as soon as others list it is listed as left, not as failed.
func TestLeaveWhileJoining(t *testing.T) {
	bubble(t, globalNetwork, func(t *testing.T, net *memnet.Net) {
		a := startMesh(t, net, 1, membership.Timing{})[0]
		b := start(t, membership.Config{Node: "b", Transport: net.Host(hostAddr(1)).Transport(7946), Join: []string{hostAddr(0) + ":7946"}})
		a.waitFor(t, "b=alive n00=alive")
		if err := b.Leave(t.Context()); err != nil {
			t.Error(err)
		}
		b.stop()
		a.waitFor(t, "b=left n00=alive")
	})
}

func TestLeaveThatAFullExchangeOvertakes(t *testing.T) {
	bubble(t, memnet.Config{}, func(t *testing.T, net *memnet.Net) {
		nodes := startMesh(t, net, 2, membership.Timing{Reconnect: time.Hour, PushPull: time.Hour}) // no later exchange corrects the list
		a, b := nodes[0], nodes[1]
		left := make(chan error)
		go func() { left <- b.Leave(t.Context()) }()
		synctest.Wait()
		if err := errors.Join(a.Join(b.Advertised()), <-left); err != nil {
			t.Error(err)
		}
		b.stop()
		a.waitFor(t, "n00=alive n01=left")
	})
}

func TestLeaveWithEndedContext(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a, b, c := startThree(t, membership.Config{})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := b.Leave(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("leave with an ended context: %v", err)
	}
	if err := b.err(); err != nil { // while it is still leaving
		t.Error(err)
	}
	a.waitFor(t, "a=alive b=left c=alive")
	if err := c.err(); err != nil {
		t.Error(err)
	}
}

// IPv6 addresses work, too. Without Config.Advertise the node advertises an address that others can
// dial.
func TestAddresses(t *testing.T) {
	any4 := start(t, membership.Config{Node: "any4", Bind: netip.MustParseAddrPort("0.0.0.0:0"), Keys: [][]byte{key(1)}, Timing: fastTiming})
	if a := any4.Advertised(); a.Addr().IsUnspecified() || !a.IsValid() || a.Port() != any4.Addr().Port() {
		t.Errorf("bound to %s it advertises %s", any4.Addr(), a)
	}
	six := start(t, membership.Config{Node: "six", Bind: netip.MustParseAddrPort("[::1]:0"), Timing: fastTiming})
	other := start(t, membership.Config{Node: "other", Bind: netip.MustParseAddrPort("[::1]:0"), Timing: fastTiming, Join: []string{six.Addr().String()}})
	other.waitFor(t, "other=alive six=alive")
	given := start(t, membership.Config{Node: "given", Advertise: netip.MustParseAddrPort("127.0.0.9:0"), Timing: fastTiming})
	if want := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.9"), given.Addr().Port()); given.Advertised() != want {
		t.Errorf("advertises %s, want %s", given.Advertised(), want)
	}
}
