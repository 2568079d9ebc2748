//go:build slow

package networks

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func mustIP(t *testing.T, namespace string, commands ...string) {
	t.Helper()
	for _, c := range commands {
		if err := harness.IP(append([]string{"-n", namespace}, strings.Fields(c)...)...); err != nil {
			t.Fatal(err)
		}
	}
}

// TestNewAddress: a POP that has guessed its address follows the machine, here that of the only seed.
func TestNewAddress(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	m, net := harness.PlanNetMesh(t, 2)
	seed, next := m.POPs[0], net.Subnet+".99"
	listenEverywhere(seed)
	m.Start(t)
	mustIP(t, seed.Netns, "addr flush dev eth0", "addr add "+next+"/24 dev eth0")
	waitForAddress(t, m.POPs[1], next, harness.TimeLimit(t, 40*time.Second))
	mustIP(t, seed.Netns, "addr add "+net.Addr(0)+"/24 dev eth0") // for its API
	m.WriteRows(t, "moved")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// listenEverywhere lets a POP guess its address.
func listenEverywhere(p *harness.POP) {
	p.SetEnv("EDGEPROXY_GOSSIP_ADDR", "0.0.0.0:7946")
	p.SetEnv("EDGEPROXY_SYNC_ADDR", "0.0.0.0:7947")
}

// addNetwork gives a POP a further interface with the default route. It leads to no other machine.
func addNetwork(t *testing.T, p *harness.POP, name, addr string) {
	t.Helper()
	mustIP(t, p.Netns, "link add "+name+" type veth peer name "+name+"-end", "link set "+name+"-end up", "link set "+name+" up",
		"addr add "+addr+" dev "+name, "route replace default dev "+name)
}

// waitForAddress waits until observer lists a live POP at an IP address.
func waitForAddress(t *testing.T, observer *harness.POP, ip string, within time.Duration) {
	t.Helper()
	want := netip.AddrPortFrom(netip.MustParseAddr(ip), 7946).String()
	harness.Eventually(t, within, func() error {
		all := observer.Status(t).Members
		if !slices.ContainsFunc(all, func(m api.Member) bool { return m.Addr == want && m.Status == "alive" }) {
			return fmt.Errorf("no POP at %s among %v", want, all)
		}
		return nil
	})
}

// TestAddressLeadsToSeeds: VMs have the same address on their default routes, and share another network.
func TestAddressLeadsToSeeds(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, net := harness.PlanNetMesh(t, 2)
	for _, p := range m.POPs {
		listenEverywhere(p)
		p.SetEnv("EDGEPROXY_JOIN", net.Addr(0))
		addNetwork(t, p, "nat", "10.0.2.15/24")
	}
	m.Start(t)
	waitForAddress(t, m.POPs[0], net.Addr(1), harness.WaitTimeout)
	waitForAddress(t, m.POPs[1], net.Addr(0), harness.WaitTimeout)
}

// TestAddressFollowsRouteToSeed: the network of the seed comes up after the POP has started. The POP still answers
// at its old address.
func TestAddressFollowsRouteToSeed(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, net := harness.PlanNetMesh(t, 2)
	p, observer := m.POPs[0], m.POPs[1]
	listenEverywhere(p)
	p.SetEnv("EDGEPROXY_JOIN", "192.168.56.10")
	mustIP(t, p.Netns, "route replace default dev eth0")
	p.Launch(t)
	observer.Launch(t)
	observer.WaitFor(t, func() error { return observer.CheckMember(observer.Node, "alive") })
	waitForAddress(t, observer, net.Addr(0), harness.WaitTimeout)
	mustIP(t, observer.Netns, "addr add 192.168.56.12/24 dev eth0")
	mustIP(t, p.Netns, "addr add 192.168.56.11/24 dev eth0")
	waitForAddress(t, observer, "192.168.56.11", harness.WaitTimeout)
}

// TestAddressFollowsLateSeedName: one seed is in a VPN. The name of the other one, in the LAN, is found later.
func TestAddressFollowsLateSeedName(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, net := harness.PlanNetMesh(t, 2)
	observer, p := m.POPs[0], m.POPs[1]
	listenEverywhere(p)
	p.SetEnv("EDGEPROXY_JOIN", "lan.test,10.8.0.1")
	addNetwork(t, p, "vpn", "10.8.0.2/24")
	mustIP(t, p.Netns, "route replace default dev eth0")
	hosts := harness.UseOnlyHostsFile(t, p)
	observer.Start(t)
	p.Launch(t)
	p.WaitFor(t, func() error { return p.CheckMember(p.Node, "alive") })
	waitForAddress(t, p, "10.8.0.2", harness.WaitTimeout)
	harness.Overwrite(t, hosts, []byte(net.Addr(0)+" lan.test\n"))
	waitForAddress(t, observer, net.Addr(1), harness.WaitTimeout)
}

// TestFloatingSeedIsNotAdvertised: the seed is an address that keepalived moves between the POPs. The default
// route of its holder has an address that the other POP cannot dial.
func TestFloatingSeedIsNotAdvertised(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, net := harness.PlanNetMesh(t, 2)
	holder, floating := m.POPs[0], net.Subnet+".100"
	for _, p := range m.POPs {
		listenEverywhere(p)
		p.SetEnv("EDGEPROXY_JOIN", floating)
	}
	addNetwork(t, holder, "nat", "10.0.2.15/24")
	mustIP(t, holder.Netns, "addr add "+floating+"/32 dev eth0")
	m.Start(t)
	waitForAddress(t, m.POPs[1], net.Addr(0), harness.WaitTimeout)
}

// TestNewIPv6Prefix: the old address stays on the interface, but is deprecated.
func TestNewIPv6Prefix(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, _ := harness.PlanNetMesh(t, 1)
	p := m.POPs[0]
	listenEverywhere(p)
	mustIP(t, p.Netns, "addr add 2001:db8:1::7/64 dev eth0 nodad", "-6 route add default dev eth0")
	p.Start(t)
	waitForAddress(t, p, "2001:db8:1::7", harness.WaitTimeout)
	mustIP(t, p.Netns, "addr add 2001:db8:2::7/64 dev eth0 nodad", "addr change 2001:db8:1::7/64 dev eth0 nodad preferred_lft 0")
	waitForAddress(t, p, "2001:db8:2::7", harness.WaitTimeout)
}

// TestLostAddressOfSetting: no zone uses the public address, so its loss does not count.
func TestLostAddressOfSetting(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, _ := harness.PlanNetMesh(t, 1, "EDGEPROXY_ADVERTISE_ADDR=192.168.56.11", "EDGEPROXY_PUBLIC_ADDR=192.168.56.11")
	p := m.POPs[0]
	mustIP(t, p.Netns, "addr add 192.168.56.11/24 dev eth0")
	p.Start(t)
	harness.WaitForWarning(t, p, false, "has lost the address")
	mustIP(t, p.Netns, "addr del 192.168.56.11/24 dev eth0")
	harness.WaitForWarning(t, p, true, "has lost the address of advertise_addr (192.168.56.11);")
	mustIP(t, p.Netns, "addr add 192.168.56.11/24 dev eth0")
	harness.WaitForWarning(t, p, false, "has lost the address")
}

// TestBlockedOverlayIsNamed: rows travel through WireGuard, and a firewall drops its packets.
func TestBlockedOverlayIsNamed(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	m, net := harness.PlanNetMesh(t, 2, "EDGEPROXY_WG=netstack", "EDGEPROXY_SYNC_OVER=overlay")
	for i, p := range m.POPs {
		net.Nft(t, i, "table ip wg {\n chain in {\n type filter hook input priority 0\n meta l4proto udp udp dport != 7946 drop\n }\n}\n")
		p.Launch(t)
		p.WaitFor(t, func() error { return p.CheckMember(p.Node, "alive") })
	}
	harness.WaitForWarning(t, m.POPs[0], true, "no POP reaches", "wg_endpoint")
}

// TestPeerOfOtherFamily: a POP without IPv6 names the POP that advertises an IPv6 address.
func TestPeerOfOtherFamily(t *testing.T) {
	needs.Declare(t, needs.Root)
	m, _ := harness.PlanNetMesh(t, 2)
	m.POPs[1].SetEnv("EDGEPROXY_ADVERTISE_ADDR", "2001:db8:7::2")
	harness.StartAll(t, m.POPs...)
	harness.WaitForWarning(t, m.POPs[0], true, "no IPv6 route", "2001:db8:7::2")
	mustIP(t, m.POPs[0].Netns, "addr add 2001:db8:7::1/64 dev eth0 nodad")
	harness.WaitForWarning(t, m.POPs[0], false, "no IPv6 route")
}
