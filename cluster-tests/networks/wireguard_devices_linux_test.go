//go:build slow

package networks

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOverlayNetRevocation: soon after a device was removed on one POP, no POP
// answers it any more. The other device keeps its tunnels.
func TestOverlayNetRevocation(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n, laptop, _ := startWithDevices(t, mode)
		defer n.LogIfFailed()
		n.RouteAllTo(t, "on-laptop")
		n.CheckLongLines(t, "on-laptop")
		file := n.POPs[0].ExportConfig(t, "laptop")
		for _, p := range n.POPs {
			if x := laptop.Peer(t, p); x.Handshake == 0 {
				t.Errorf("laptop has had no handshake with %s", p.Node)
			}
		}
		began := time.Now()
		n.POPs[1].MustRun(t, "wg", "peer", "remove", "laptop")
		n.WaitForPeerGone(t, "laptop", harness.TimeLimit(t, 10*time.Second))
		t.Logf("no POP has it after %s", time.Since(began).Round(time.Millisecond))

		laptop.ResetSessions(t, file)
		for range 3 { // a handshake is tried again after 5 s
			laptop.PingPOPs(t)
		}
		peers, err := laptop.Dump()
		if err != nil || len(peers) != len(n.POPs) {
			t.Fatalf("laptop has peers %+v, %v", peers, err)
		}
		for key, x := range peers {
			if x.Handshake != 0 || x.Received != 0 || x.Sent == 0 {
				t.Errorf("%s answers who was removed: %+v", key, x)
			}
		}
		for _, p := range n.POPs {
			if out := p.MustRun(t, "wg", "peer", "list"); strings.Contains(out, "laptop") || !strings.Contains(out, "sensor") {
				t.Errorf("wg peer list on %s: %s", p.Node, out)
			}
			if v, err := p.DialBackend(""); err == nil {
				t.Errorf("a client of %s still comes to %s", p.Node, v.Backend)
				v.Close()
			}
		}
		n.RouteAllTo(t, "on-sensor")
		n.CheckLongLines(t, "on-sensor")
	})
}

// TestOverlayNetVia: a device has tunnels with only two of three POPs. It
// serves the clients of the third POP through the first of the two. When that
// one dies, it still serves the clients of the other.
func TestOverlayNetVia(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.StartWG(t, mode, threeRegions, 1, harness.NoHealthChecks)
		defer n.LogIfFailed()
		sa, us, eu := n.POPs[0], n.POPs[1], n.POPs[2]
		laptop := n.NewPlainDevice(t, "laptop")
		laptop.JoinOverlay(t, "us", "--endpoint", laptop.Endpoint(), "--via", us.Node+","+eu.Node)
		for _, p := range n.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				s, err := p.WG()
				if err == nil && slices.Contains(s.Names("peer"), "laptop") != (p != sa) {
					err = fmt.Errorf("%s has the plain devices %q", p.Node, s.Names("peer"))
				}
				return err
			})
		}
		if peers, err := laptop.Dump(); err != nil || len(peers) != 2 {
			t.Errorf("laptop has peers %+v, %v; want two", peers, err)
		}
		n.BackendAt(t, laptop.Namespace, "by-four", laptop.IPv4)
		n.BackendAt(t, laptop.Namespace, "by-six", laptop.IPv6)
		for _, id := range []string{"by-four", "by-six"} {
			n.RouteAllTo(t, id)
			before := laptop.Peer(t, us).Received
			if err := sa.ConnectToBackend(t, "").Echo(harness.LongLine); err != nil {
				t.Error(err)
			}
			if got := laptop.Peer(t, us).Received - before; got < int64(len(harness.LongLine)) {
				t.Errorf("laptop heard %d bytes from %s of a client of %s, want %d", got, us.Node, sa.Node, len(harness.LongLine))
			}
			n.CheckLongLines(t, id)
		}
		open := eu.ConnectToBackend(t, "")
		us.Kill(t)
		open.CheckAlive(t)
		harness.Eventually(t, harness.TimeLimit(t, hubLimit), func() error { return eu.CheckBackend("", "by-six") })
		us.Start(t)
		for _, p := range n.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "by-six") })
		}
	})
}

// TestOverlayNetRoaming: a device suddenly has another address and port.
// Traffic follows it, also on open connections.
func TestOverlayNetRoaming(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n, laptop, _ := startWithDevices(t, mode, harness.LongConnectTimeout)
		defer n.LogIfFailed()
		n.RouteAllTo(t, "on-laptop")
		n.CheckLongLines(t, "on-laptop")
		var open []*harness.ClientConn
		for _, p := range n.POPs {
			open = append(open, p.ConnectToBackend(t, ""))
		}
		for _, to := range []struct {
			host string
			port int
		}{{n.Subnet + ".99", 51999}, {n.Subnet + ".98", 51999}, {n.Subnet + ".98", harness.WGPort}} {
			began := time.Now()
			laptop.ChangeAddress(t, to.host, to.port)
			laptop.PingPOPs(t) // POPs learn the new address only from packets of the device
			for _, v := range open {
				v.CheckAlive(t)
			}
			for _, p := range n.POPs {
				waitForPeer(t, p, "laptop", "the endpoint "+laptop.Endpoint(), func(x harness.WGPeer) bool { return x.Endpoint == laptop.Endpoint() })
			}
			n.CheckLongLines(t, "on-laptop")
			t.Logf("at %s after %s", laptop.Endpoint(), time.Since(began).Round(time.Millisecond))
		}
	})
}
