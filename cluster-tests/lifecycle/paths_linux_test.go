//go:build slow

package lifecycle

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// In these events the path between the first two POPs breaks, and the third reaches both. The clients
// of the first POP prefer the app beside the second.

// recoveryLimit is the time after a cut within which new clients are served.
const recoveryLimit = 8 * time.Second

func cutBothWays(d *deployment) {
	breakPath(d, "pair cut", "both ways", d.cutPair)
	healPath(d)
}

// cutOneWay drops the packets from the first POP to the second.
func cutOneWay(d *deployment) {
	breakPath(d, "pair cut", "one way", func() { d.dropAt(d.pops[1], "cut", "ip saddr "+d.network.Addr(d.pops[0].machine)) })
	healPath(d)
}

// cutFromOnlyServer drops the packets of the other direction, while the app has no other server.
func cutFromOnlyServer(d *deployment) {
	d.run("backend", "disable", "link-"+d.pops[2].name)
	breakPath(d, "only server cut off", "one way", func() { d.dropAt(d.pops[0], "cut", "ip saddr "+d.network.Addr(d.pops[1].machine)) })
	healPath(d)
}

// moveBehindNAT restarts the second POP behind a firewall that lets no other POP connect. Its app must
// serve the mesh alone, also by a detour.
func moveBehindNAT(d *deployment) {
	home := d.pops[1]
	d.begin("restart", home, "behind NAT")
	d.stop(home)
	d.dropAt(home, "nat", "ip saddr != "+d.network.HostAddr()+" iif eth0 ct state new")
	d.start(home)
	d.end()

	d.begin("behind NAT", home)
	d.run("backend", "disable", "link-"+d.pops[2].name)
	d.reconnectClients()
	d.watch()
	breakPath(d, "only server cut off", "behind NAT", d.cutPair)
	healPath(d)
}

func (d *deployment) cutPair() {
	d.network.Cut(d.t, []int{d.pops[0].machine}, []int{d.pops[1].machine})
}

// dropAt drops the incoming packets of a POP that match. Network.Heal removes the table "cut".
func (d *deployment) dropAt(p *pop, table, match string) {
	d.network.Nft(d.t, p.machine, fmt.Sprintf("table inet %s {\n chain in {\n type filter hook input priority 0\n %s drop\n }\n}\n", table, match))
}

// breakPath calls cut, checks the new clients, and waits until all take the detour.
func breakPath(d *deployment, event, details string, cut func()) {
	d.begin("links fail", nil)
	cut()
	d.begin(event, nil, details)
	d.pace.hurry(noClients)
	checkNewClients(d, d.timeline.table.allows(cell{event, "link", false}, unserved))
	d.begin("detour", nil)
	d.pace.hurry(noClients)
	waitForPath(d, d.pops[2].name)
}

// healPath ends the cut, waits for the direct path and enables all servers. Connections on the detour must go on.
func healPath(d *deployment) {
	d.heal()
	waitForPath(d, "")
	d.run("backend", "enable", "link-"+d.pops[2].name)
	d.end()
}

// checkNewClients starts ten clients a second at the first POP for recoveryLimit, none waiting for another.
// Each must be served within that limit. If mayFail, it is enough that all are served from some moment
// within the limit on.
func checkNewClients(d *deployment, mayFail bool) {
	link := serviceNamed("link")
	type visit struct {
		began, ended time.Duration // since the cut
		err          error
	}
	const pause = 100 * time.Millisecond
	visits, cutAt := make([]visit, recoveryLimit/pause), time.Now()
	var clients sync.WaitGroup
	for i := range visits {
		d.clock.wait(cutAt, time.Duration(i)*pause)
		clients.Go(func() {
			began := d.clock.since(cutAt)
			conn, err := d.newClient(d.pops[0], link).connect()
			if visits[i] = (visit{began, d.clock.since(cutAt), err}); err == nil {
				conn.Close()
			}
		})
	}
	clients.Wait()
	failed, longest, recovered := 0, time.Duration(0), clientTimeout+recoveryLimit
	for _, v := range visits {
		if v.err != nil {
			failed, recovered = failed+1, clientTimeout+recoveryLimit
			continue
		}
		longest, recovered = max(longest, v.ended-v.began), min(recovered, v.ended)
	}
	result := fmt.Sprintf("%d of %d new clients failed, the others waited up to %.1f s; served again after %.1f s", failed, len(visits), longest.Seconds(), recovered.Seconds())
	if failed > 0 && !mayFail || longest > recoveryLimit || recovered > recoveryLimit {
		d.fail("NOT ALLOWED: %s", result)
	} else {
		d.t.Log(" ", result)
	}
}

// waitForPath waits until the first two POPs reach each other through via, or directly if it is "", and
// show that to an operator.
func waitForPath(d *deployment, via string) {
	for i, p := range d.pops[:2] {
		peer := d.pops[1-i].name
		harness.Eventually(d.t, harness.WaitTimeout, func() error {
			if detour := p.Metric(d.t, "edgeproxy_peer_detour", `peer="`+peer+`"`); (detour == 1) != (via != "") {
				return fmt.Errorf("at %s, peer_detour of %s is %v", p.name, peer, detour)
			}
			commands := [][]string{{"pop", "list"}, {"status"}}
			if i == 0 {
				commands = append(commands, []string{"explain", "8.8.8.8", "--app", "link"})
			}
			for _, args := range commands {
				if _, out, _ := p.Run(d.t, args...); strings.Contains(out, " via "+via) != (via != "") {
					return fmt.Errorf("at %s, want the path via %q from %q:\n%s", p.name, via, args, out)
				}
			}
			return nil
		})
	}
}
