//go:build slow

package networks

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOverlayNetWrongKey: a peer whose key the POPs do not know gets no packet in reply, whatever it sends.
func TestOverlayNetWrongKey(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.StartWG(t, mode, threeRegions, 2)
		defer n.LogIfFailed()
		member, stranger := n.NewPlainDevice(t, "member"), n.NewPlainDevice(t, "stranger")
		file := n.POPs[0].AddDevice(t, "member", "sa", "--public-key", member.PublicKey(t))
		n.WaitForDevices(t, "member")
		n.CountPackets(t, stranger.Namespace)
		stranger.BringUp(t, file) // the member's file, with the keys of all POPs; the private key is the stranger's own
		for range 3 {
			stranger.PingPOPs(t)
		}
		for i := range n.POPs { // sizes of a handshake initiation, a handshake response, a cookie reply and data
			const send = `for size in 148 92 64 1400; do for kind in 1 2 3 4; do
				{ printf "\x0$kind\0\0\0"; head -c $((size-4)) /dev/urandom; } | tr '\n' x >/dev/udp/%s/%d; done; done`
			n.MustRunIn(t, stranger.Namespace, "bash", "-ec", fmt.Sprintf(send, n.Addr(i), harness.WGPort))
		}
		waitForPackets(t, stranger, "watch", "said", 50)
		if heard := n.PacketCount(t, stranger.Namespace, "watch", "heard"); heard != 0 {
			t.Errorf("%d packets in answer to a stranger, want none", heard)
		}
		for _, p := range n.POPs {
			if x := stranger.Peer(t, p); x.Handshake != 0 || x.Sent == 0 {
				t.Errorf("the stranger and %s: %+v", p.Node, x)
			}
		}

		// Once the POPs know its key, they reply. This proves that the counter works.
		own := n.POPs[0].AddDevice(t, "stranger", "sa", "--public-key", stranger.PublicKey(t))
		n.WaitForDevices(t, "member", "stranger")
		stranger.ResetSessions(t, own)
		stranger.PingPOPs(t)
		waitForPackets(t, stranger, "watch", "heard", len(n.POPs))
	})
}

// TestOverlayNetOneWay: a device or a POP behind a NAT can dial but cannot be dialed. Its keepalives open its
// tunnels and keep them open.
func TestOverlayNetOneWay(t *testing.T) {
	needs.Declare(t, needs.Root)
	const idle = 32 * time.Second // longer than the NAT keeps an entry
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.PlanWG(t, mode, threeRegions, 2, harness.NoHealthChecks) // health checks would be traffic in the idle time
		hidden := n.POPs[2]
		n.SimulateNAT(t, 2)
		n.StartOverlay(t)
		defer n.LogIfFailed()
		for _, p := range n.POPs[:2] { // before any client sends traffic
			waitForPeer(t, p, hidden.Node, "a handshake", func(x harness.WGPeer) bool { return !x.Handshake.IsZero() })
		}
		laptop, sensor := n.NewPlainDevice(t, "laptop"), n.NewPlainDevice(t, "sensor")
		n.SimulateNAT(t, laptop.Namespace)
		n.MustRunIn(t, 0, "bash", "-c", fmt.Sprintf("echo >/dev/udp/%s/%d", n.Addr(laptop.Namespace), harness.WGPort))
		waitForPackets(t, laptop, "nat", "refused", 1) // the simulated NAT works
		laptop.JoinOverlay(t, "sa")                    // without --endpoint, because it cannot be dialed
		sensor.JoinOverlay(t, "sa", "--endpoint", sensor.Endpoint())
		n.WaitForDevices(t, "laptop", "sensor")
		n.BackendAt(t, laptop.Namespace, "on-laptop", laptop.IPv4)
		n.BackendAt(t, sensor.Namespace, "on-sensor", sensor.IPv6)
		n.RouteAllTo(t, "on-sensor")
		n.CheckLongLines(t, "on-sensor")
		for range harness.Rounds(1, 2) {
			// Two peers behind a NAT cannot reach each other, so only the first two POPs have a way to laptop.
			if err := n.POPs[0].Write("UPDATE backends SET healthy=(id='on-laptop')"); err != nil {
				t.Fatal(err)
			}
			for _, p := range n.POPs[:2] {
				harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "on-laptop") })
			}
			if mode != "netstack" {
				four, six := hidden.OverlayAddrs(t)
				for i := range 2 {
					for _, to := range []netip.Addr{four, six} {
						if err := harness.WaitFor(harness.WaitTimeout, func() error { return n.CheckPing(i, to) }); err != nil {
							t.Errorf("%s to %s: %v", n.POPs[i].Node, hidden.Node, err)
						}
					}
				}
			}
			<-time.After(idle)
			for _, p := range n.POPs[:2] {
				if err := p.CheckBackend("", "on-laptop"); err != nil {
					t.Errorf("after %s without traffic a client of %s: %v", idle, p.Node, err)
				}
			}
		}
		t.Logf("packets refused: %d by the POP, %d by the device", n.PacketCount(t, 2, "nat", "refused"), n.PacketCount(t, laptop.Namespace, "nat", "refused"))
	})
}
