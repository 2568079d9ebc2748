//go:build slow

package networks

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// hubLimit is the longest time for which traffic may stand still after a hub has died.
const hubLimit = 10 * time.Second

// TestOverlayNetHubSpoke: a backend at the address of one spoke serves the
// clients of other spokes through the hubs. Whichever hub dies, clients are
// soon served again.
func TestOverlayNetHubSpoke(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	// Without health checks, whose delays would add to those of the overlay.
	n := harness.StartWG(t, "tun", []string{"sa", "us", "eu", "ap", "af"}, 0, harness.NoHealthChecks, "EDGEPROXY_WG_TOPOLOGY=hub-spoke", "EDGEPROXY_WG_HUBS=pop-sa,pop-us")
	defer n.LogIfFailed()
	hubs, far := []int{0, 1}, 4
	for i, p := range n.POPs {
		hub := slices.Contains(hubs, i)
		var want []string
		for j, q := range n.POPs {
			if j != i && (hub || slices.Contains(hubs, j)) {
				want = append(want, q.Node)
			}
		}
		slices.Sort(want)
		harness.Eventually(t, harness.WaitTimeout, func() error {
			s, err := p.WG()
			if got := s.Names("pop"); err != nil || !slices.Equal(got, want) || s.Hub != hub || s.Topology != "hub-spoke" {
				return fmt.Errorf("%s: hub %v of %s, has tunnels with %q, want hub %v and %q; %v", p.Node, s.Hub, s.Topology, got, hub, want, err)
			}
			return nil
		})
	}
	four, six := n.POPs[far].OverlayAddrs(t)
	n.BackendAt(t, far, "far-four", four)
	n.BackendAt(t, far, "far-six", six)
	for _, id := range []string{"far-four", "far-six"} {
		n.RouteAllTo(t, id)
		checkHubPath(t, n, hubs, n.POPs[2], id)
	}
	for _, hub := range hubs {
		back := testHubLoss(t, n, hub, []*harness.POP{n.POPs[2], n.POPs[3]}, "far-six")
		for _, p := range n.POPs[2:] { // they use the hub again
			waitForPeer(t, p, n.POPs[hub].Node, "a new handshake", func(x harness.WGPeer) bool { return !x.Handshake.Before(back.Truncate(time.Second)) })
		}
	}
}

// TestOverlayNetHierarchical: the POPs of two regions elect hubs, and a backend
// in one region serves clients of the other through these. That also holds
// after a hub has died.
func TestOverlayNetHierarchical(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	n := harness.StartWG(t, "tun", []string{"sa", "sa", "us", "us", "us"}, 0, harness.NoHealthChecks, "EDGEPROXY_WG_TOPOLOGY=hierarchical")
	defer n.LogIfFailed()
	hubs := waitForHubs(t, n)
	// The backend is at the only spoke, which is in us. The client is at a hub of sa.
	const near = 1
	far := 0
	for slices.Contains(hubs, far) {
		far++
	}
	clients := []*harness.POP{n.POPs[near]}
	four, _ := n.POPs[far].OverlayAddrs(t)
	n.BackendAt(t, far, "far", four)
	n.RouteAllTo(t, "far")
	checkHubPath(t, n, hubs, clients[0], "far")
	for _, hub := range hubs {
		if hub == near {
			continue
		}
		testHubLoss(t, n, hub, clients, "far")
		waitForHubs(t, n)
	}
}

// waitForHubs waits until each region has two hubs, each spoke has tunnels with hubs
// of its region and with no other POP, and no hub has a tunnel with a spoke of
// another region. It returns the numbers of the hubs. Just after the start there can
// be more hubs, because a POP elects itself until it knows that the others are alive.
func waitForHubs(t testing.TB, n *harness.WGNet) (hubs []int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		hubs = nil
		of, at := map[string]string{}, map[string]string{} // regions by POP: only of hubs, and of all
		hubsIn := map[string]int{}                         // by region
		all := make([]harness.WGStatus, len(n.POPs))
		for i, p := range n.POPs {
			var err error
			if all[i], err = p.WG(); err != nil {
				return err
			}
			at[p.Node] = p.Setting("EDGEPROXY_REGION")
			if all[i].Hub {
				hubs = append(hubs, i)
				of[p.Node] = at[p.Node]
				hubsIn[at[p.Node]]++
			}
		}
		for i, p := range n.POPs {
			if count := hubsIn[at[p.Node]]; count != 2 {
				return fmt.Errorf("region %s has %d hubs, want 2; hubs are %q", at[p.Node], count, harness.SortedKeys(of))
			}
			hasHub := false
			for _, x := range all[i].Names("pop") {
				near := at[x] == at[p.Node]
				hasHub = hasHub || near && of[x] != ""
				if !all[i].Hub && (!near || of[x] == "") || all[i].Hub && !near && of[x] == "" {
					return fmt.Errorf("%s, hub %v, has a tunnel with %s; hubs are %q", p.Node, all[i].Hub, x, harness.SortedKeys(of))
				}
			}
			if !all[i].Hub && !hasHub {
				return fmt.Errorf("%s has no hub; hubs are %q", p.Node, harness.SortedKeys(of))
			}
		}
		return nil
	})
	return hubs
}

// checkHubPath checks that p sends a client to the backend, and the client's data through hubs.
func checkHubPath(t testing.TB, n *harness.WGNet, hubs []int, p *harness.POP, id string) {
	t.Helper()
	crossed := func() (sum int64) {
		for _, hub := range hubs {
			_, peers, err := n.Dump(hub)
			if err != nil {
				t.Fatal(err)
			}
			for _, x := range peers {
				sum += x.Received
			}
		}
		return sum
	}
	before := crossed()
	v := p.ConnectToBackend(t, "")
	if err := v.Echo(harness.LongLine); err != nil || v.Backend != id {
		t.Errorf("%s by %s to %s: %v", v.Backend, p.Node, id, err)
	}
	if got := crossed() - before; got < 2*int64(len(harness.LongLine)) { // there and back
		t.Errorf("hubs have heard %d bytes, want %d", got, 2*len(harness.LongLine))
	}
}

// testHubLoss kills a hub, waits until clients get to the backend again, and
// starts the hub again. Open connections must survive. It returns the time of
// the start.
func testHubLoss(t testing.TB, n *harness.WGNet, hub int, clients []*harness.POP, id string) (back time.Time) {
	t.Helper()
	var open []*harness.ClientConn
	for _, p := range clients {
		// The POPs may still be changing back to the last hub, and lose packets until all have.
		harness.Eventually(t, harness.TimeLimit(t, hubLimit), func() error {
			v, err := p.DialBackend("")
			if err == nil {
				t.Cleanup(func() { v.Close() })
				open = append(open, v)
			}
			return err
		})
	}
	n.POPs[hub].Kill(t)
	began, limit := time.Now(), harness.TimeLimit(t, hubLimit)
	for _, p := range clients {
		if err := harness.WaitFor(limit-time.Since(began), func() error { return p.CheckBackend("", id) }); err != nil || time.Since(began) > limit {
			t.Fatalf("%s since %s died, clients of %s: %v%s", time.Since(began).Round(time.Millisecond), n.POPs[hub].Node, p.Node, err, harness.WGStates(clients...))
		}
	}
	t.Logf("without %s traffic is back after %s", n.POPs[hub].Node, time.Since(began).Round(time.Millisecond))
	for _, v := range open { // the hub only forwarded their packets
		v.CheckAlive(t)
	}
	back = time.Now()
	n.POPs[hub].Start(t)
	harness.WaitForMesh(t, n.POPs...)
	for _, p := range n.POPs {
		if err := harness.WaitFor(limit, func() error { return p.CheckBackend("", id) }); err != nil {
			t.Errorf("%s is back, clients of %s: %v", n.POPs[hub].Node, p.Node, err)
		}
	}
	for _, v := range open {
		v.CheckAlive(t)
	}
	return back
}

// TestOverlayNetSyncOver: POPs that can exchange records only through the
// tunnels have the same rows, from the start on and after a restart.
func TestOverlayNetSyncOver(t *testing.T) {
	needs.Declare(t, needs.Root)
	harness.EachMode(t, func(t *testing.T, mode string) {
		n := harness.PlanWG(t, mode, threeRegions, 0, "EDGEPROXY_SYNC_OVER=overlay")
		for i, p := range n.POPs {
			p.SetEnv("EDGEPROXY_GOSSIP_ADDR", "0.0.0.0:7946")
			p.SetEnv("EDGEPROXY_SYNC_ADDR", "0.0.0.0:7947")
			p.SetEnv("EDGEPROXY_ADVERTISE_ADDR", n.Addr(i))
			n.Nft(t, i, "table inet shut {\n chain in {\n type filter hook input priority 0\n iifname \"eth0\" tcp dport 7947 drop\n }\n}\n")
		}
		began := time.Now()
		n.StartOverlay(t)
		defer n.LogIfFailed()
		t.Logf("a mesh after %s", time.Since(began).Round(time.Millisecond))
		var timeout net.Error
		if c, err := net.DialTimeout("tcp", n.Addr(0)+":7947", 500*time.Millisecond); !errors.As(err, &timeout) || !timeout.Timeout() {
			if err == nil {
				c.Close()
			}
			t.Fatalf("port 7947 can be reached from the underlay: %v", err)
		}
		n.WriteRows(t, "at-first")
		t.Logf("rows of each POP are on all after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, n.POPs...))
		n.POPs[1].Kill(t)
		if err := n.POPs[0].Write("UPDATE backends SET weight=7"); err != nil {
			t.Fatal(err)
		}
		n.POPs[1].Start(t)
		harness.WaitForMesh(t, n.POPs...)
		t.Logf("equal again after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, n.POPs...))
		harness.WaitForResult(t, "SELECT count(DISTINCT weight), min(weight) FROM backends", "1|7", n.POPs...)
	})
}

// TestOverlayNetHubDrops: a POP names the hub whose firewall drops its packets, until that ends.
func TestOverlayNetHubDrops(t *testing.T) {
	needs.Declare(t, needs.Root)
	n := harness.StartWG(t, "tun", threeRegions, 0, "EDGEPROXY_WG_TOPOLOGY=hub-spoke", "EDGEPROXY_WG_HUBS=pop-"+threeRegions[0])
	defer n.LogIfFailed()
	n.MustRunIn(t, 0, "sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding")
	n.PingAll(t)
	n.Nft(t, 0, "table ip6 strict {\n chain out {\n type filter hook forward priority 0; policy drop\n }\n}\n")
	harness.WaitForWarning(t, n.POPs[1], true, "the hub "+n.POPs[0].Node, n.POPs[2].Node, "ip6tables")
	harness.WaitForWarning(t, n.POPs[1], false, "Docker")
	n.Nft(t, 0, "delete table ip6 strict\n")
	harness.WaitForWarning(t, n.POPs[1], false, "the hub")
}
