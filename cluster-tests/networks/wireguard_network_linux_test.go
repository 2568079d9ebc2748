//go:build slow

package networks

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// repairTimeout is the time in which the overlay must restore what other programs have removed.
const repairTimeout = 10 * time.Second

// TestOverlayNetRepairs: a restarted network service removes the overlay's addresses and
// routes, or an administrator sets its interface down. The POP restores them by itself.
func TestOverlayNetRepairs(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	harness.EachInterface(t, func(t *testing.T, mode string) {
		n := harness.StartWG(t, mode, threeRegions[:2], 0)
		defer n.LogIfFailed()
		n.PingAll(t)
		four, six := n.POPs[1].OverlayAddrs(t)
		for _, command := range []string{
			"ip route flush dev wg0; ip -6 route flush dev wg0",
			"ip addr flush dev wg0",
			"ip link set wg0 down",
			"ip link set wg0 mtu 1280 down",
		} {
			n.MustRunIn(t, 1, "sh", "-c", command)
			began := time.Now()
			harness.Eventually(t, harness.TimeLimit(t, repairTimeout), func() error { return errors.Join(n.CheckPing(0, four), n.CheckPing(0, six)) })
			t.Logf("%s: back after %s", command, time.Since(began).Round(time.Millisecond))
		}
		n.PingAll(t)
	})
}

// TestOverlayNetBesideLAN: if the machine's LAN uses the overlay's addresses, they stay with
// the LAN, and "wg status" reports it. The overlay uses them once they are free.
func TestOverlayNetBesideLAN(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	harness.EachInterface(t, func(t *testing.T, mode string) {
		n := harness.StartWG(t, mode, threeRegions[:2], 0)
		defer n.LogIfFailed()
		n.PingAll(t)
		n.MustRunIn(t, 1, "sh", "-c", "ip link add lan0 type veth peer name lan1 && ip link set lan1 up && ip addr add 10.50.7.1/16 dev lan0 && ip link set lan0 up")
		harness.Eventually(t, harness.TimeLimit(t, repairTimeout), func() error {
			if out := n.MustRunIn(t, 1, "ip", "route", "get", "10.50.7.2"); !strings.Contains(out, "dev lan0") {
				return fmt.Errorf("packets to a neighbour on the LAN go another way: %s", out)
			}
			if s, err := n.POPs[1].WGCLI(); err != nil || !strings.Contains(s.Error, "lan0") || !strings.Contains(s.Error, "--wg-networks") {
				return fmt.Errorf("wg status says %q, %v", s.Error, err)
			}
			return nil
		})
		n.MustRunIn(t, 1, "ip", "link", "del", "lan0")
		four, _ := n.POPs[1].OverlayAddrs(t)
		harness.Eventually(t, harness.TimeLimit(t, repairTimeout), func() error { return n.CheckPing(0, four) })
	})
}

// TestOverlayNetSmallestMTU: the network of one POP has a smaller MTU. All POPs then use an
// MTU for the overlay that fits it, also in exported files.
func TestOverlayNetSmallestMTU(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.PlanWG(t, mode, threeRegions, 0)
		n.MustRunIn(t, 2, "ip", "link", "set", "eth0", "mtu", "1460")
		n.StartOverlay(t)
		defer n.LogIfFailed()
		for i, p := range n.POPs {
			harness.Eventually(t, harness.TimeLimit(t, 2*repairTimeout), func() error {
				if out := p.MustRun(t, "wg", "export", p.Node); !strings.Contains(out, "\nMTU = 1376\n") {
					return fmt.Errorf("%s exports %s", p.Node, out)
				}
				if mode == "netstack" {
					return nil
				}
				if out := n.MustRunIn(t, i, "ip", "link", "show", "wg0"); !strings.Contains(out, "mtu 1376 ") {
					return fmt.Errorf("%s has %s", p.Node, out)
				}
				return nil
			})
		}
		if mode != "netstack" {
			n.PingAll(t)
		}
	})
}

// TestOverlayNetTooSmallMTU: "wg status" names a network that cannot carry the overlay's least MTU, until it can.
func TestOverlayNetTooSmallMTU(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root)
	n := harness.PlanWG(t, "netstack", threeRegions[:2], 0)
	n.MustRunIn(t, 1, "ip", "link", "set", "eth0", "mtu", "1339")
	n.StartOverlay(t)
	defer n.LogIfFailed()
	awaitProblem := func(want bool) {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if out := n.POPs[1].MustRun(t, "wg", "status"); strings.Contains(out, "the overlay needs 1340") != want {
				return fmt.Errorf("want the problem: %v, in %s", want, out)
			}
			return nil
		})
	}
	awaitProblem(true)
	n.MustRunIn(t, 1, "ip", "link", "set", "eth0", "mtu", "1340")
	awaitProblem(false)
}
