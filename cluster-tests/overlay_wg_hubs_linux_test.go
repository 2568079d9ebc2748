package clustertests

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"
)

// hubLimit is the longest time for which traffic may stand still after a hub has died.
const hubLimit = 10 * time.Second

// TestOverlayNetHubSpoke: a backend at the address of one spoke serves the
// clients of other spokes through the hubs. Whichever hub dies, clients are
// soon served again.
func TestOverlayNetHubSpoke(t *testing.T) {
	skipUnlessEnabled(t, "netns")
	// Without health checks, whose delays would add to those of the overlay.
	n := startWG(t, "tun", []string{"sa", "us", "eu", "ap", "af"}, 0, noHealthChecks, "EDGEPROXY_WG_TOPOLOGY=hub-spoke", "EDGEPROXY_WG_HUBS=pop-sa,pop-us")
	defer n.logIfFailed()
	hubs, far := []int{0, 1}, 4
	for i, p := range n.pops {
		hub := slices.Contains(hubs, i)
		var want []string
		for j, q := range n.pops {
			if j != i && (hub || slices.Contains(hubs, j)) {
				want = append(want, q.Node)
			}
		}
		slices.Sort(want)
		eventually(t, waitTimeout, func() error {
			s, err := p.wg()
			if got := s.names("pop"); err != nil || !slices.Equal(got, want) || s.Hub != hub || s.Topology != "hub-spoke" {
				return fmt.Errorf("%s: hub %v of %s, has tunnels with %q, want hub %v and %q; %v", p.Node, s.Hub, s.Topology, got, hub, want, err)
			}
			return nil
		})
	}
	four, six := n.pops[far].overlayAddrs(t)
	n.backendAt(t, far, "far-four", four)
	n.backendAt(t, far, "far-six", six)
	for _, id := range []string{"far-four", "far-six"} {
		n.routeAllTo(t, id)
		n.checkHubPath(t, hubs, n.pops[2], id)
	}
	for _, hub := range hubs {
		back := n.testHubLoss(t, hub, []*pop{n.pops[2], n.pops[3]}, "far-six")
		node := n.pops[hub].Node
		for _, p := range n.pops[2:] { // they use the hub again
			eventually(t, waitTimeout, func() error {
				s, err := p.wg()
				if err != nil {
					return err
				}
				x, err := s.peer(node)
				if err == nil && x.Handshake.Before(back.Truncate(time.Second)) {
					err = fmt.Errorf("%s has had no handshake with %s since %s", p.Node, node, back)
				}
				return err
			})
		}
	}
}

// TestOverlayNetHierarchical: the POPs of two regions elect hubs, and a backend
// in one region serves clients of the other through these. That also holds
// after a hub has died.
func TestOverlayNetHierarchical(t *testing.T) {
	skipUnlessEnabled(t, "netns")
	n := startWG(t, "tun", []string{"sa", "sa", "us", "us", "us"}, 0, noHealthChecks, "EDGEPROXY_WG_TOPOLOGY=hierarchical")
	defer n.logIfFailed()
	hubs, err := n.waitForHubs(t)
	if err != nil {
		t.Fatal(err)
	}
	// The backend is at the only spoke, which is in us. The client is at a hub of sa.
	const near = 1
	far := 0
	for slices.Contains(hubs, far) {
		far++
	}
	clients := []*pop{n.pops[near]}
	four, _ := n.pops[far].overlayAddrs(t)
	n.backendAt(t, far, "far", four)
	n.routeAllTo(t, "far")
	n.checkHubPath(t, hubs, clients[0], "far")
	for _, hub := range hubs {
		if hub == near {
			continue
		}
		n.testHubLoss(t, hub, clients, "far")
		if _, err := n.waitForHubs(t); err != nil {
			t.Fatal(err)
		}
	}
}

// waitForHubs waits until each region has two hubs, each spoke has tunnels with hubs
// of its region and with no other POP, and no hub has a tunnel with a spoke of
// another region. It returns the numbers of the hubs. Just after the start there can
// be more hubs, because a POP elects itself until it knows that the others are alive.
func (n *wgNet) waitForHubs(t testing.TB) (hubs []int, err error) {
	t.Helper()
	err = waitFor(waitTimeout, func() error {
		hubs = nil
		of, at := map[string]string{}, map[string]string{} // regions by POP: only of hubs, and of all
		hubsIn := map[string]int{}                         // by region
		all := make([]wgStatus, len(n.pops))
		for i, p := range n.pops {
			var err error
			if all[i], err = p.wg(); err != nil {
				return err
			}
			at[p.Node] = p.setting("EDGEPROXY_REGION")
			if all[i].Hub {
				hubs = append(hubs, i)
				of[p.Node] = at[p.Node]
				hubsIn[at[p.Node]]++
			}
		}
		for i, p := range n.pops {
			if count := hubsIn[at[p.Node]]; count != 2 {
				return fmt.Errorf("region %s has %d hubs, want 2; hubs are %q", at[p.Node], count, sortedKeys(of))
			}
			hasHub := false
			for _, x := range all[i].names("pop") {
				near := at[x] == at[p.Node]
				hasHub = hasHub || near && of[x] != ""
				if !all[i].Hub && (!near || of[x] == "") || all[i].Hub && !near && of[x] == "" {
					return fmt.Errorf("%s, hub %v, has a tunnel with %s; hubs are %q", p.Node, all[i].Hub, x, sortedKeys(of))
				}
			}
			if !all[i].Hub && !hasHub {
				return fmt.Errorf("%s has no hub; hubs are %q", p.Node, sortedKeys(of))
			}
		}
		return nil
	})
	if err != nil {
		err = fmt.Errorf("%w%s", err, wgStates(n.pops...))
	}
	return hubs, err
}

// checkHubPath checks that p sends a client to the backend, and the client's data through hubs.
func (n *wgNet) checkHubPath(t testing.TB, hubs []int, p *pop, id string) {
	t.Helper()
	crossed := func() (sum int64) {
		for _, hub := range hubs {
			_, peers, err := n.dump(hub)
			if err != nil {
				t.Fatal(err)
			}
			for _, x := range peers {
				sum += x.received
			}
		}
		return sum
	}
	before := crossed()
	v := p.connectToBackend(t, "")
	if err := v.echo(longLine); err != nil || v.backend != id {
		t.Errorf("%s by %s to %s: %v", v.backend, p.Node, id, err)
	}
	if got := crossed() - before; got < 2*int64(len(longLine)) { // there and back
		t.Errorf("hubs have heard %d bytes, want %d", got, 2*len(longLine))
	}
}

// testHubLoss kills a hub, waits until clients get to the backend again, and
// starts the hub again. Open connections must survive. It returns the time of
// the start.
func (n *wgNet) testHubLoss(t testing.TB, hub int, clients []*pop, id string) (back time.Time) {
	t.Helper()
	var open []*clientConn
	for _, p := range clients {
		open = append(open, p.connectToBackend(t, ""))
	}
	n.pops[hub].kill(t)
	began := time.Now()
	for _, p := range clients {
		if err := waitFor(hubLimit-time.Since(began), func() error { return p.checkBackend("", id) }); err != nil || time.Since(began) > hubLimit {
			t.Fatalf("%s since %s died, clients of %s: %v%s", time.Since(began).Round(time.Millisecond), n.pops[hub].Node, p.Node, err, wgStates(clients...))
		}
	}
	t.Logf("without %s traffic is back after %s", n.pops[hub].Node, time.Since(began).Round(time.Millisecond))
	for _, v := range open { // the hub only forwarded their packets
		v.checkAlive(t)
	}
	back = time.Now()
	n.pops[hub].start(t)
	waitForMesh(t, n.pops...)
	for _, p := range n.pops {
		if err := waitFor(hubLimit, func() error { return p.checkBackend("", id) }); err != nil {
			t.Errorf("%s is back, clients of %s: %v", n.pops[hub].Node, p.Node, err)
		}
	}
	for _, v := range open {
		v.checkAlive(t)
	}
	return back
}

// TestOverlayNetSyncOver: POPs that can exchange records only through the
// tunnels have the same rows, from the start on and after a restart.
func TestOverlayNetSyncOver(t *testing.T) {
	eachMode(t, func(t *testing.T, mode string) {
		n := planWG(t, mode, threeRegions, 0, "EDGEPROXY_SYNC_OVER=overlay")
		for i, p := range n.pops {
			p.setEnv("EDGEPROXY_GOSSIP_ADDR", "0.0.0.0:7946")
			p.setEnv("EDGEPROXY_SYNC_ADDR", "0.0.0.0:7947")
			p.setEnv("EDGEPROXY_ADVERTISE_ADDR", n.addr(i))
			n.nft(t, i, "table inet shut {\n chain in {\n type filter hook input priority 0\n iifname \"eth0\" tcp dport 7947 drop\n }\n}\n")
		}
		began := time.Now()
		n.startOverlay(t)
		defer n.logIfFailed()
		t.Logf("a mesh after %s", time.Since(began).Round(time.Millisecond))
		var timeout net.Error
		if c, err := net.DialTimeout("tcp", n.addr(0)+":7947", 500*time.Millisecond); !errors.As(err, &timeout) || !timeout.Timeout() {
			if err == nil {
				c.Close()
			}
			t.Fatalf("port 7947 can be reached from the underlay: %v", err)
		}
		n.writeRows(t, "at-first")
		t.Logf("rows of each POP are on all after %s", waitForEqualRows(t, convergeTimeout, n.pops...))
		n.pops[1].kill(t)
		if err := n.pops[0].write("UPDATE backends SET weight=7"); err != nil {
			t.Fatal(err)
		}
		n.pops[1].start(t)
		waitForMesh(t, n.pops...)
		t.Logf("equal again after %s", waitForEqualRows(t, convergeTimeout, n.pops...))
		waitForResult(t, "SELECT count(DISTINCT weight), min(weight) FROM backends", "1|7", n.pops...)
	})
}
