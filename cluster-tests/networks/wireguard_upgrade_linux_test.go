//go:build slow

package networks

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOverlayNetUpgrade: an upgraded POP keeps its key and its addresses. Open
// connections survive if the overlay has an interface, although a TUN interface
// is created anew. In mode netstack, where the process has the network stack,
// new connections work.
func TestOverlayNetUpgrade(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n, _, _ := startWithDevices(t, mode)
		defer n.LogIfFailed()
		n.RouteAllTo(t, "on-laptop")
		p := n.POPs[1]
		was, err := p.WG()
		if err != nil {
			t.Fatal(err)
		}
		var open []*harness.ClientConn
		for range 20 {
			open = append(open, p.ConnectToBackend(t, ""))
		}
		p.Upgrade(t)
		began := time.Now()
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "on-laptop") })
		t.Logf("new clients are served %s after the upgrade", time.Since(began).Round(time.Millisecond))
		if now, err := p.WG(); err != nil || now.PublicKey != was.PublicKey || len(now.Addresses) != 2 || now.Addresses[0] != was.Addresses[0] || now.Error != "" {
			t.Errorf("before %+v, after %+v: %v", was, now, err)
		}
		if mode != "netstack" {
			for _, v := range open {
				v.CheckAlive(t)
			}
		}
		n.CheckLongLines(t, "on-laptop")
	})
}

// A stopped POP has no TUN device, so it must create that before it opens its sockets.
func TestOverlayNetListensAtItsOwnAddress(t *testing.T) {
	needs.Declare(t, needs.Root)
	n := harness.StartWG(t, "tun", threeRegions, 3)
	defer n.LogIfFailed()
	p := n.POPs[1]
	device, err := p.WG()
	if err != nil {
		t.Fatal(err)
	}
	addr := netip.AddrPortFrom(device.Addresses[0].Addr(), 5353).String()
	p.Stop(t)
	p.SetEnv("EDGEPROXY_DNS_ADDR", addr)
	p.Start(t)
	if listening := n.MustRunIn(t, 1, "ss", "-Hlnt"); !strings.Contains(listening, addr) {
		t.Errorf("nothing listens at %s:\n%s", addr, listening)
	}
}

// TestOverlayNetTampered: a POP undoes changes that somebody makes to its
// device with wg(8), and creates the device again if somebody deletes it.
func TestOverlayNetTampered(t *testing.T) {
	needs.Declare(t, needs.Root)
	n, laptop, _ := startWithDevices(t, "tun")
	defer n.LogIfFailed()
	n.RouteAllTo(t, "on-laptop")
	p := n.POPs[1]
	stranger := strings.TrimSpace(n.MustRunIn(t, 1, "sh", "-c", "wg genkey | wg pubkey"))
	x, err := p.WG()
	if err != nil {
		t.Fatal(err)
	}
	device, err := x.Peer("laptop")
	if err != nil {
		t.Fatal(err)
	}
	whole := func() error {
		_, peers, err := n.Dump(1)
		if _, has := peers[device.PublicKey]; err != nil || !has || len(peers) != len(x.Peers) {
			return fmt.Errorf("%d peers, laptop among them: %v, want %d: %v", len(peers), has, len(x.Peers), err)
		}
		return nil
	}
	n.MustRunIn(t, 1, "wg", "set", "wg0", "peer", device.PublicKey, "remove")
	n.MustRunIn(t, 1, "wg", "set", "wg0", "peer", stranger, "allowed-ips", laptop.IPv4.String()+"/32")
	for _, key := range []string{device.PublicKey, stranger} {
		p.ExpectLog(t, "changed outside edgeproxy", key)
	}
	harness.Eventually(t, harness.WaitTimeout, whole)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "on-laptop") })

	n.MustRunIn(t, 1, "ip", "link", "del", "wg0")
	harness.Eventually(t, harness.WaitTimeout, whole)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "on-laptop") })
}
