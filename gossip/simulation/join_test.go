package simulation

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// All POPs of a mesh stop, and start again in random order. In every second round they have lost
// their known peers and snapshots, and only have one seed, which may start last.
func TestColdStart(t *testing.T) {
	needs.Slow(t)
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(5)
		for round := range 6 {
			forgetPeers := round%2 == 1
			for _, p := range all {
				p.write(fmt.Sprint("round", round), round)
				p.stop()
			}
			order := slices.Clone(all)
			for i := range order {
				j := i + sim.randomInt(len(order)-i)
				order[i], order[j] = order[j], order[i]
			}
			begin := time.Now()
			for _, p := range order {
				p.join = nil
				if forgetPeers {
					p.join = []string{"10.0.0.1"}
					clear(p.knownPeers.addrs)
					if err := os.Remove(p.snapshot); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(sim.randomDuration(0, 2*time.Second))
				p.start()
			}
			started := time.Since(begin)
			syncedAfter := sim.waitFor(10*time.Second, "synced", func() bool {
				return !slices.ContainsFunc(all, func(p *pop) bool {
					select {
					case <-p.current.Load().replicator.Synced():
						return false
					default:
						return true
					}
				})
			})
			equalAfter := syncedAfter + sim.waitFor(15*time.Second, "equal", func() bool { return sameRows(all) })
			joinedAfter := equalAfter + sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) })
			t.Logf("%s over %v, known addresses %v: after the last start synced in %v, equal in %v, joined in %v", joinNames(order), started.Round(time.Millisecond), !forgetPeers, syncedAfter, equalAfter, joinedAfter)
		}
	})
}

// A mesh without seeds starts again in two parts that cannot reach each other at first.
func TestColdStartInParts(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(4)
		for _, p := range all {
			p.stop()
			p.join = nil
		}
		sim.net.Partition(ips(all[:2])...)
		for _, p := range all {
			p.start()
		}
		sim.waitFor(membershipTimeout, "joined on either side", func() bool { return fullyConnected(all[:2]) && fullyConnected(all[2:]) })
		time.Sleep(30 * time.Second)
		sim.net.HealAll()
		took := sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) })
		t.Logf("joined %v after the parts reached each other", took)
	})
}
