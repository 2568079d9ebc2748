package device

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

func onKernel(n int) func(*Config) {
	return func(cfg *Config) { cfg.Mode, cfg.Interface = Kernel, testInterface(n) }
}

// needsKernel skips a test if the kernel has no WireGuard, and then checks the error of
// Open. testdata/kernel.sh runs the tests on a kernel that has it.
func needsKernel(t testing.TB) {
	t.Helper()
	cfg := Config{Mode: Kernel, PrivateKey: newKeys(t).private, Interface: testInterface(19), Node: "pop-test"}
	d, err := Open(cfg, zerolog.Nop())
	if err == nil {
		err = d.Close()
	}
	checkNoInterface(t, cfg.Interface)
	if errors.Is(err, ErrNoKernel) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestSystemTunnels runs the tests of TestTunnels on devices with a Linux interface.
func TestSystemTunnels(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	for name, test := range tunnelTests {
		t.Run("tun/"+name, func(t *testing.T) { test(t, onTUN(10)) })
		t.Run("kernel/"+name, func(t *testing.T) {
			needsKernel(t)
			test(t, onKernel(10))
		})
	}
}

func TestKernel(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	name := testInterface(7)
	a, b := newPOP(t, 201, onKernel(7)), newPOP(t, 202)
	a.addPeers(t, b.peer())
	if s := a.status(t, b.public); !s.Handshake.IsZero() || s.Sent != 0 || s.Received != 0 || s.Endpoint != b.endpoint() {
		t.Errorf("nothing was said yet: %+v", s)
	}
	b.addPeers(t, a.peer())
	a.serveEcho(t, 80)
	b.serveEcho(t, 80)
	for family, at := range b.addrs(80) {
		t.Run(family, func(t *testing.T) {
			c, err := a.DialContext(withTimeout(t, 20*time.Second), "tcp", at.String())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			checkEcho(t, c, strings.Repeat("through the kernel ", 5000))
			checkEcho(t, b.dialTCP(t, a.addrs(80)[family]), "from the other side")
			if _, err := a.Ping(withTimeout(t, 20*time.Second), at.Addr()); err != nil {
				t.Error(err)
			}
			if _, err := b.Ping(withTimeout(t, 20*time.Second), a.addrs(80)[family].Addr()); err != nil {
				t.Error(err)
			}
		})
	}
	s := a.status(t, b.public)
	if since := time.Since(s.Handshake); since < 0 || since > time.Minute || s.Sent < 150_000 || s.Received < 150_000 || len(s.AllowedIPs) != 2 {
		t.Errorf("status %+v, handshake %s ago", s, since)
	}
	// A change without a difference keeps the session and its counters.
	for range 2 {
		if err := a.Configure(diff([]wg.Peer{{Key: b.public}}, []wg.Peer{b.peer()})); err != nil {
			t.Fatal(err)
		}
	}
	if after := a.status(t, b.public); !after.Handshake.Equal(s.Handshake) || after.Sent < s.Sent || len(after.AllowedIPs) != 2 {
		t.Errorf("status %+v, was %+v", after, s)
	}

	link, err := findLink(name)
	if err != nil || link == nil {
		t.Fatal(err)
	}
	if attrs := link.Attrs(); link.Type() != linkType || attrs.Alias != "edgeproxy pop-test" || attrs.MTU != wg.MTU {
		t.Errorf("interface %+v", attrs)
	}
	routes := func() string {
		return runIP(t, "route", "show", "dev", name) + runIP(t, "-6", "route", "show", "dev", name)
	}
	for _, set := range [][]string{{"192.168.77.0/24", "fd77::/64", "192.168.78.0/24"}, {"192.168.78.0/24"}, {}} {
		var want []netip.Prefix
		for _, s := range set {
			want = append(want, netip.MustParsePrefix(s))
		}
		for range 2 {
			if err := a.SetRoutes(want); err != nil {
				t.Fatal(err)
			}
		}
		for _, s := range []string{"192.168.77.0/24", "fd77::/64", "192.168.78.0/24"} {
			if present := strings.Contains(routes(), s); present != strings.Contains(strings.Join(set, " "), s) {
				t.Errorf("routes %q, want %q", routes(), set)
			}
		}
		if !strings.Contains(routes(), "10.50.0.0/16") || !strings.Contains(routes(), "fd50::/48") {
			t.Errorf("the connected ones are not in %q", routes())
		}
	}
	for _, on := range []bool{true, false} {
		if err := a.SetForwarding(on); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/proc/sys/net/ipv4/conf/" + name + "/forwarding", "/proc/sys/net/ipv6/conf/" + name + "/force_forwarding"} {
			if value, err := readSysctl(path); value != on && !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s is %v, %v", path, value, err)
			}
		}
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	checkNoInterface(t, name)
	if output := runIP(t, "route") + runIP(t, "addr"); strings.Contains(output, name) || strings.Contains(output, "10.50.0.") {
		t.Errorf("left behind:\n%s", output)
	}
	select {
	case err := <-a.Failed():
		t.Errorf("failed: %v", err)
	default:
	}
}

func TestKernelIsDeleted(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	a := newPOP(t, 203, onKernel(8))
	runIP(t, "link", "del", testInterface(8))
	select {
	case err := <-a.Failed():
		if !strings.Contains(err.Error(), testInterface(8)) {
			t.Errorf("error %q does not name the interface", err)
		}
	case <-time.After(20 * time.Second):
		t.Error("not noticed")
	}
	// Another interface that has the name now is neither configured nor removed.
	runIP(t, "link", "add", testInterface(8), "type", linkType)
	defer runIP(t, "link", "del", testInterface(8))
	if err := a.Configure(diff(nil, []wg.Peer{{Key: newKeys(t).public}})); err == nil {
		t.Error("configured what is gone")
	}
	if err := a.SetPrivateKey(newKeys(t).private); err == nil {
		t.Error("gave a key to what is gone")
	}
	if _, err := a.Peers(); err == nil {
		t.Error("asked what is gone")
	}
	if err := a.SetForwarding(true); err == nil {
		t.Error("made what is gone forward")
	}
	if err := a.SetAddresses([]netip.Prefix{netip.MustParsePrefix("10.50.0.9/16")}); err == nil {
		t.Error("gave an address to what is gone")
	}
	if forwarding, err := readSysctl("/proc/sys/net/ipv4/conf/" + testInterface(8) + "/forwarding"); forwarding || err != nil {
		t.Errorf("the other's forwards: %v, %v", forwarding, err)
	}
	client, err := wgctrl.New()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if d, err := client.Device(testInterface(8)); err != nil || d.PrivateKey != (wgtypes.Key{}) || len(d.Peers) != 0 {
		t.Errorf("the other's is %+v, %v", d, err)
	}
	if err := a.Close(); err != nil {
		t.Error(err)
	}
	if l, err := findLink(testInterface(8)); l == nil || err != nil {
		t.Errorf("the other's is gone, too: %v", err)
	}
}

func TestKernelForeign(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	name := testInterface(9)
	cfg := Config{Mode: Kernel, PrivateKey: newKeys(t).private, Interface: name, Node: "pop-test"}
	for _, c := range []struct{ kind, alias string }{
		{"wireguard", ""}, {"wireguard", "edgeproxy pop-other"}, {"dummy", ""}, {"dummy", alias(cfg.Node)},
	} {
		t.Run(c.kind+" "+c.alias, func(t *testing.T) {
			runIP(t, "link", "add", name, "type", c.kind)
			defer runIP(t, "link", "del", name)
			if c.alias != "" {
				runIP(t, "link", "set", name, "alias", c.alias)
			}
			before := runIP(t, "-d", "addr", "show", "dev", name)
			d, err := Open(cfg, zerolog.Nop())
			if err == nil {
				d.Close()
				t.Fatal("opened")
			}
			if !errors.Is(err, ErrForeign) {
				t.Error(err)
			}
			if after := runIP(t, "-d", "addr", "show", "dev", name); after != before {
				t.Errorf("it was\n%sand is\n%s", before, after)
			}
		})
	}
}

func TestKernelPortTaken(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	taken := newPOP(t, 204)
	cfg := Config{Mode: Kernel, PrivateKey: newKeys(t).private, Interface: testInterface(11), Port: taken.Port(), Node: "pop-test"}
	if d, err := Open(cfg, zerolog.Nop()); err == nil {
		d.Close()
		t.Error("opened")
	} else if !errors.Is(err, ErrPortTaken) {
		t.Error(err)
	}
	checkNoInterface(t, cfg.Interface)
}

// TestKernelManyPeers checks configurations and states that do not fit into one netlink
// message.
func TestKernelManyPeers(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	a := newPOP(t, 208, onKernel(14))
	var last []wg.Peer
	for _, count := range []int{200, 150, 0} {
		peers := last[:min(len(last), count)]
		for i := len(peers); i < count; i++ {
			p := wg.Peer{Key: newKeys(t).public, Keepalive: wg.Keepalive, Endpoint: netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), 51820)}
			behind := 2
			if i == 100 {
				behind = 1000
			}
			for j := range behind {
				p.AllowedIPs = append(p.AllowedIPs, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(100 + j/250), byte(i), byte(j % 250)}), 32))
			}
			peers = append(peers, p)
		}
		peers = slices.Clone(peers)
		if count == 150 { // the addresses of the large peer move to another one
			peers[7].AllowedIPs, peers[100].AllowedIPs = slices.Concat(peers[7].AllowedIPs, peers[100].AllowedIPs[1:]), peers[100].AllowedIPs[:1]
			slices.SortFunc(peers[7].AllowedIPs, func(a, b netip.Prefix) int { return a.Addr().Compare(b.Addr()) })
		}
		for range 2 {
			if err := a.Configure(diff(last, peers)); err != nil {
				t.Fatal(err)
			}
		}
		got, err := a.Peers()
		want := plan(peers).Peers
		if err != nil || len(got) != len(want) {
			t.Fatalf("%d peers, %v, want %d", len(got), err, len(want))
		}
		for i, w := range want {
			if g := got[i]; g.Key != w.Key || g.Endpoint != w.Endpoint || g.Keepalive != w.Keepalive || !slices.Equal(g.AllowedIPs, w.AllowedIPs) {
				t.Errorf("peer %+v\nwant %+v", g, w)
			}
		}
		last = peers
	}
}

// simulateKill closes the device but keeps the kernel interface, as kill -9 does.
func (p *pop) simulateKill(t testing.TB) {
	t.Helper()
	l := p.network.(*systemLink)
	remove := l.remove
	l.remove = func() error {
		l.link = &netlink.Dummy{LinkAttrs: *l.link.Attrs()} // so that delete does not recognize the interface
		return remove()
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestKernelTakeOver checks that a device takes over the interface of a killed process, and
// removes all settings that it does not have itself.
func TestKernelTakeOver(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	name := testInterface(12)
	a, b := newPOP(t, 205, onKernel(12), withForwarding), newPOP(t, 206)
	connectPeers(t, a, b)
	b.serveEcho(t, 80)
	if err := a.SetRoutes([]netip.Prefix{netip.MustParsePrefix("192.168.77.0/24"), netip.MustParsePrefix("fd77::/64")}); err != nil {
		t.Fatal(err)
	}
	dial := func(p *pop) net.Conn {
		c, err := p.DialContext(withTimeout(t, 20*time.Second), "tcp", b.addr(80).String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	checkEcho(t, dial(a), "before")
	open := dial(a)
	before, _ := findLink(name)
	a.simulateKill(t)
	checkEcho(t, open, "the kernel goes on by itself")

	// Another POP must not take it over.
	cfg := a.cfg
	cfg.Node = "pop-other"
	if d, err := Open(cfg, zerolog.Nop()); err == nil {
		d.Close()
		t.Fatal("another's was opened")
	} else if !errors.Is(err, ErrForeign) {
		t.Error(err)
	}
	again := newPOP(t, 205, onKernel(12), func(cfg *Config) { cfg.PrivateKey, cfg.Port = a.private, a.Port() })
	again.keys = a.keys
	if after, _ := findLink(name); before == nil || after == nil || after.Attrs().Index != before.Attrs().Index {
		t.Errorf("interface %v, want it to be the same: %v", after, before)
	}
	if peers, err := again.Peers(); len(peers) != 0 || err != nil {
		t.Errorf("peers of the killed one: %+v, %v", peers, err)
	}
	if routes := runIP(t, "route") + runIP(t, "-6", "route"); strings.Contains(routes, "192.168.77.0/24") || strings.Contains(routes, "fd77::/64") {
		t.Errorf("routes of the killed one:\n%s", routes)
	}
	if forwarding, err := readSysctl("/proc/sys/net/ipv4/conf/" + name + "/forwarding"); forwarding || err != nil {
		t.Errorf("it forwards on, %v", err)
	}
	again.addPeers(t, b.peer())
	checkEcho(t, open, "after")
	checkEcho(t, dial(again), "after")

	// It can also be taken over with another key, port and address.
	again.simulateKill(t)
	other := newPOP(t, 207, onKernel(12))
	if other.Port() == again.Port() || other.Port() == 0 {
		t.Errorf("port %d, was %d", other.Port(), again.Port())
	}
	if output := runIP(t, "addr", "show", "dev", name); strings.Contains(output, "10.50.0.205") || !strings.Contains(output, "10.50.0.207") {
		t.Errorf("addresses:\n%s", output)
	}
	if err := b.Configure(diff([]wg.Peer{a.peer()}, []wg.Peer{other.peer()})); err != nil {
		t.Fatal(err)
	}
	other.addPeers(t, b.peer())
	checkEcho(t, dial(other), "hello")
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	checkNoInterface(t, name)
}
