package simulation

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// The link between a and b and all links of e fail repeatedly. c and d are not affected.
func TestFlappingLink(t *testing.T) {
	needs.Slow(t)
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(5)
		a, b, e := all[0], all[1], all[4]
		var longest, longestFlapping time.Duration
		up := true
		for begin, next := time.Now(), time.Now(); time.Since(begin) < 2*time.Minute; {
			if !time.Now().Before(next) {
				up = !up
				next = time.Now().Add(sim.randomDuration(500*time.Millisecond, 4*time.Second))
				if sim.net.HealAll(); !up {
					sim.net.Cut(a.ip, b.ip)
					for _, p := range except(all, e) {
						sim.net.Cut(e.ip, p.ip)
					}
				}
			}
			longest = max(longest, sim.timeWrite(replicationTime, all[2], all[2:4]))
			longestFlapping = max(longestFlapping, sim.timeWrite(5*time.Second, a, []*pop{b}))
			e.write(fmt.Sprint("e", sim.randomInt(50)), sim.randomInt(1000))
			time.Sleep(sim.randomDuration(0, 500*time.Millisecond))
		}
		sim.net.HealAll()
		equalAfter := sim.waitFor(10*time.Second, "equal", func() bool { return sameRows(all) })
		joinedAfter := equalAfter + sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) })
		t.Logf("between c and d a write took at most %v, from a to b %v; %d failures listed; healed: equal after %v, joined after %v", longest, longestFlapping, failureCount(all), equalAfter, joinedAfter)
	})
}

// Packets are lost, duplicated and reordered, parts of streams are sent again, and every few
// seconds a link fails for some seconds.
func TestBadLinks(t *testing.T) {
	network := defaultNetwork
	network.Loss, network.Duplicate, network.Reorder = 0.05, 0.05, 0.2
	simulate(t, network, func(sim *simulation) {
		all := sim.startMesh(5)
		var times []time.Duration
		for begin, next := time.Now(), time.Now(); time.Since(begin) < 2*time.Minute; {
			if !time.Now().Before(next) {
				sim.net.HealAll()
				if i, j := sim.randomInt(5), sim.randomInt(5); i != j {
					sim.net.Cut(all[i].ip, all[j].ip)
				}
				next = time.Now().Add(sim.randomDuration(500*time.Millisecond, 12*time.Second))
			}
			times = append(times, sim.timeWrite(5*time.Second, all[sim.randomInt(5)], all))
			time.Sleep(sim.randomDuration(0, 500*time.Millisecond))
		}
		falseFailures := failureCount(all)
		sim.net.HealAll()
		healedAfter := sim.waitFor(membershipTimeout, "equal and joined", func() bool { return sameRows(all) && fullyConnected(all) })
		median, longest := medianAndMax(times)
		t.Logf("%d writes everywhere in %v, at worst %v; %d false failures; healed: equal and joined after %v", len(times), median, longest, falseFailures, healedAfter)
		if falseFailures > 0 {
			t.Errorf("live POPs were listed as failed %d times", falseFailures)
		}
	})
}

// One link becomes ten times as slow and loses a tenth of its packets.
func TestSlowLink(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(5)
		a, b := all[0], all[1]
		sim.net.SetLink(a.ip, b.ip, memnet.Link{Latency: 10 * latency, Jitter: latency, Loss: 0.1})
		var longestOthers, longestSlow time.Duration
		for range 30 {
			longestOthers = max(longestOthers, sim.timeWrite(replicationTime, a, all[2:]))
			longestSlow = max(longestSlow, sim.timeWrite(5*time.Second, a, all[1:2]))
			time.Sleep(time.Second)
		}
		sim.waitFor(membershipTimeout, "equal and joined", func() bool { return sameRows(all) && fullyConnected(all) })
		t.Logf("from a to the others at most %v, over the slow link %v; %d failures listed", longestOthers, longestSlow, failureCount(all))
	})
}
