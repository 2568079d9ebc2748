//go:build slow

package networks

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// waitForPeer waits until the POP has a peer with this name that meets a condition. want describes the condition.
func waitForPeer(t *testing.T, p *harness.POP, name, want string, meets func(harness.WGPeer) bool) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		s, err := p.WG()
		if err == nil && !slices.ContainsFunc(s.Peers, func(x harness.WGPeer) bool { return x.Name == name && meets(x) }) {
			err = fmt.Errorf("%s has no peer %s with %s: %+v", p.Node, name, want, s.Peers)
		}
		return err
	})
}

// waitForPackets waits until a counter of nftables at the device has reached a number.
func waitForPackets(t *testing.T, d *harness.PlainDevice, table, counter string, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := d.PacketCount(t, d.Namespace, table, counter); got < want {
			return fmt.Errorf("%s has %s %d packets, want %d", d.Name, counter, got, want)
		}
		return nil
	})
}

var threeRegions = []string{"sa", "us", "eu"}

// startWithDevices starts three POPs and two plain devices. Each device has a backend at its overlay
// address: laptop at the IPv4 one, sensor at the IPv6 one.
func startWithDevices(t *testing.T, mode string, env ...string) (n *harness.WGNet, laptop, sensor *harness.PlainDevice) {
	t.Helper()
	n = harness.StartWG(t, mode, threeRegions, 3, env...)
	defer n.LogIfFailed()
	laptop, sensor = n.NewPlainDevice(t, "laptop"), n.NewPlainDevice(t, "sensor")
	laptop.JoinOverlay(t, "sa", "--endpoint", laptop.Endpoint())
	sensor.JoinOverlay(t, "eu", "--endpoint", sensor.Endpoint())
	n.WaitForDevices(t, "laptop", "sensor")
	n.BackendAt(t, laptop.Namespace, "on-laptop", laptop.IPv4)
	n.BackendAt(t, sensor.Namespace, "on-sensor", sensor.IPv6)
	return n, laptop, sensor
}

// TestOverlayNetReach: backends on plain devices serve the clients of every POP through
// tunnels, over IPv4 and IPv6. wg(8) and edgeproxy show the same peers.
func TestOverlayNetReach(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n, laptop, sensor := startWithDevices(t, mode, harness.LongConnectTimeout)
		defer n.LogIfFailed()
		for _, c := range []struct {
			id   string
			d    *harness.PlainDevice
			addr netip.Addr
		}{{"on-laptop", laptop, laptop.IPv4}, {"on-sensor", sensor, sensor.IPv6}} {
			n.RouteAllTo(t, c.id)
			before := map[*harness.POP]int64{}
			for _, p := range n.POPs {
				before[p] = c.d.Peer(t, p).Received
			}
			n.CheckLongLines(t, c.id)
			for i, p := range n.POPs {
				if got := c.d.Peer(t, p).Received - before[p]; got < int64(len(harness.LongLine)) {
					t.Errorf("%s heard %d bytes from %s by the tunnel, want %d", c.d.Name, got, p.Node, len(harness.LongLine))
				}
				checkRoute(t, n, i, c.addr)
			}
		}

		// For a third device "wg peer add" generates the key.
		guest := n.NewPlainDevice(t, "guest")
		file := n.POPs[1].AddDevice(t, "guest", "us", "--endpoint", guest.Endpoint())
		if file.PrivateKey == "" || len(file.Peers) != len(n.POPs) {
			t.Fatalf("the file of guest has a private key: %v, and %d peers:\n%s", file.PrivateKey != "", len(file.Peers), file.Text)
		}
		guest.PrivateKey = file.PrivateKey
		guest.BringUp(t, file)
		n.WaitForDevices(t, "guest", "laptop", "sensor")
		n.BackendAt(t, guest.Namespace, "on-guest", guest.IPv6)
		n.RouteAllTo(t, "on-guest")
		n.CheckLongLines(t, "on-guest")

		for i, p := range n.POPs {
			four, six := p.OverlayAddrs(t)
			for _, q := range n.POPs {
				file := q.ExportConfig(t, p.Node)
				if a, b, err := harness.AddrsByFamily(file.Addresses); err != nil || a != four || b != six {
					t.Errorf("wg export %s on %s has addresses %v (%v), the POP has %s and %s", p.Node, q.Node, file.Addresses, err, four, six)
				}
			}
			checkKeySecrecy(t, n, p)
			harness.Eventually(t, harness.WaitTimeout, func() error {
				s, err := p.WG()
				if err == nil && len(s.Problems) > 0 {
					err = fmt.Errorf("%s has problems %q", p.Node, s.Problems)
				}
				return err
			})
			if mode != "netstack" {
				harness.Eventually(t, harness.WaitTimeout, func() error { return checkAgainstWG(n, i) })
			}
		}
		if mode != "netstack" {
			n.PingAll(t)
		}
	})
}

// checkRoute checks that a POP routes packets for an overlay address to wg0. In mode netstack
// the kernel must have no route for them.
func checkRoute(t testing.TB, n *harness.WGNet, i int, to netip.Addr) {
	t.Helper()
	route, err := n.RunIn(i, "ip", "route", "get", to.String())
	if n.Mode != "netstack" && (err != nil || !strings.Contains(route, "dev wg0")) || n.Mode == "netstack" && err == nil {
		t.Errorf("on %s, overlay in mode %s, the way to %s is %q, %v", n.POPs[i].Node, n.Mode, to, route, err)
	}
}

// checkAgainstWG returns nil if wg(8) and edgeproxy show the same key and the same peers for a POP.
func checkAgainstWG(n *harness.WGNet, i int) error {
	p := n.POPs[i]
	s, err := p.WGCLI()
	if err != nil {
		return err
	}
	public, peers, err := n.Dump(i)
	if err != nil {
		return err
	}
	if public != s.PublicKey {
		return fmt.Errorf("%s: wg has public key %s, edgeproxy %s", p.Node, public, s.PublicKey)
	}
	said := map[string]string{}
	for _, x := range s.Peers {
		var allowed []string
		for _, a := range x.AllowedIPs {
			allowed = append(allowed, a.String())
		}
		slices.Sort(allowed)
		said[x.PublicKey] = fmt.Sprintf("%s %q", x.Endpoint, allowed)
	}
	seen := map[string]string{}
	for key, x := range peers {
		seen[key] = fmt.Sprintf("%s %q", x.Endpoint, x.AllowedIPs)
	}
	if !maps.Equal(said, seen) {
		return fmt.Errorf("%s: wg has\n%v, edgeproxy\n%v", p.Node, seen, said)
	}
	return nil
}

// checkKeySecrecy checks that only the owner can read the file of a POP's private key, and
// that the key is in no table, answer or log.
func checkKeySecrecy(t testing.TB, n *harness.WGNet, p *harness.POP) {
	t.Helper()
	info, err := os.Stat(p.DB + ".wg")
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("the private key of %s: mode %v, %v", p.Node, info, err)
	}
	body, err := os.ReadFile(p.DB + ".wg")
	if err != nil {
		t.Fatal(err)
	}
	s, err := p.WG()
	if err != nil {
		t.Fatal(err)
	}
	secrets := slices.DeleteFunc(regexp.MustCompile(`[A-Za-z0-9+/]{43}=`).FindAllString(string(body), -1), func(k string) bool { return k == s.PublicKey })
	if len(secrets) == 0 {
		t.Errorf("%s.wg has no key in base64", p.DB)
	}
	for _, q := range n.POPs {
		rows := q.SQL(t, "SELECT * FROM wg_pops;\nSELECT * FROM wg_peers")
		answers := q.MustRun(t, "wg", "status", "--json") + q.MustRun(t, "wg", "export", p.Node) + q.MustRequest(t, "GET", "/api/v1/wg", "").Body
		for _, secret := range secrets {
			if strings.Contains(rows+answers+q.Log.String(), secret) {
				t.Errorf("the private key of %s is seen on %s", p.Node, q.Node)
			}
		}
	}
}

// TestOverlayNetRotation: the POPs change their keys one after the other while connections
// through them are in use. None is reset.
func TestOverlayNetRotation(t *testing.T) {
	needs.Declare(t, needs.Root)
	const connections = 200
	harness.EachMode(t, func(t *testing.T, mode string) {
		n, laptop, sensor := startWithDevices(t, mode, harness.LongConnectTimeout)
		defer n.LogIfFailed()
		n.RouteAllTo(t, "on-sensor")
		n.RouteAllTo(t, "on-laptop")
		if err := n.POPs[0].Write("UPDATE backends SET healthy=1"); err != nil {
			t.Fatal(err)
		}
		harness.WaitForStateOnAll(t, harness.ConvergeTimeout, n.POPs, "on-sensor", "up")
		var all []*harness.ClientConn
		for i, p := range n.POPs {
			visits, err := p.OpenMany(connections*(i+1)/len(n.POPs) - len(all))
			all = append(all, visits...)
			if err != nil {
				t.Fatal(err)
			}
		}
		chat := harness.StartEchoTraffic(t, all)
		defer chat.Stop()
		for _, p := range n.POPs {
			began := time.Now()
			old, next := p.RotateWGKey(t)
			for _, d := range []*harness.PlainDevice{laptop, sensor} {
				if file := d.SyncConfig(t, p); strings.Contains(file.Text, old) || !strings.Contains(file.Text, next) {
					t.Errorf("the key of %s was %s and is %s; the file of %s:\n%s", p.Node, old, next, d.Name, file.Text)
				}
			}
			told := time.Since(began)
			for _, q := range n.POPs {
				if q != p {
					waitForPeer(t, q, p.Node, "a handshake by the key "+next, func(x harness.WGPeer) bool {
						return x.PublicKey == next && !x.Handshake.Before(began.Truncate(time.Second))
					})
				}
			}
			others := time.Since(began)
			if err := chat.WaitForEchoes(harness.WaitTimeout); err != nil {
				t.Fatalf("after %s has another key: %v", p.Node, err)
			}
			for _, d := range []*harness.PlainDevice{laptop, sensor} {
				harness.Eventually(t, harness.WaitTimeout, func() error { return checkDeviceHandshake(d, next) })
			}
			t.Logf("%s: devices have the new key after %s, the other POPs have heard it after %s, all connections go on after %s",
				p.Node, told.Round(time.Millisecond), others.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		}
		chat.Stop()
		t.Log(chat)
		if on := chat.Backends(); len(on) != 2 {
			t.Errorf("connections by backend: %v, want some on each of two", on)
		}
	})
}

// checkDeviceHandshake returns nil if the device has had a handshake with the peer that has this key.
func checkDeviceHandshake(d *harness.PlainDevice, key string) error {
	peers, err := d.Dump()
	if err == nil && peers[key].Handshake == 0 {
		err = fmt.Errorf("%s has no handshake with %s", d.Name, key)
	}
	return err
}
