package simulation

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// Two POPs are cut off from three others for 30 s. Both sides write all the time, sometimes to the
// same rows.
func TestPartition(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(5)
		sides := [][]*pop{all[:2], all[2:]}
		sim.net.Partition(ips(sides[0])...)
		begin := time.Now()
		latest := map[string]crdt.Stamp{}
		var longest [2]time.Duration
		for i := range 200 {
			for n, side := range sides {
				p, id := side[sim.randomInt(len(side))], fmt.Sprint("side", n, "-", i)
				if i%4 == 0 {
					id = fmt.Sprint("both", i)
				}
				stamp := p.write(id, 1000*n+i)
				if p.cell(id).Stamp != stamp {
					t.Fatalf("%s does not have what it wrote", p.name)
				}
				if stamp.Compare(latest[id]) > 0 {
					latest[id] = stamp
				}
				if i%20 == 10 {
					longest[n] = max(longest[n], sim.timeWrite(replicationTime, p, side))
				}
				time.Sleep(sim.randomDuration(0, 100*time.Millisecond))
			}
		}
		time.Sleep(time.Until(begin.Add(30 * time.Second)))
		if sameRows(all) || !sameRows(sides[0]) || !sameRows(sides[1]) {
			sim.logPOPs()
			t.Fatalf("want the same rows within each side, and different ones on the two sides")
		}
		sim.net.HealAll()
		equalAfter := sim.waitFor(10*time.Second, "equal", func() bool { return sameRows(all) })
		joinedAfter := equalAfter + sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) })
		for id, stamp := range latest {
			if !haveWrite(all, id, stamp) {
				t.Errorf("%s: %s has the write %v, the latest was %v", id, all[0].name, all[0].cell(id).Stamp, stamp)
			}
		}
		afterHealing := sim.timeWrite(2*time.Second, all[0], all) // streams may still be replaced
		time.Sleep(5 * time.Second)
		fiveSecondsLater := sim.timeWrite(replicationTime, all[0], all)
		t.Logf("within a side a write took at most %v and %v; healed: equal after %v, joined after %v, then a write is everywhere in %v, 5 s later in %v", longest[0], longest[1], equalAfter, joinedAfter, afterHealing, fiveSecondsLater)
	})
}

// a cannot send to b, but b can send to a.
func TestOneWayCut(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all := sim.startMesh(5)
		a, b := all[0], all[1]
		sim.net.CutOneWay(a.ip, b.ip)
		var longestAtFirst, longestLater time.Duration
		for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(time.Second) {
			took := sim.timeWrite(3*time.Second, a, all)
			if time.Since(begin) < 25*time.Second {
				longestAtFirst = max(longestAtFirst, took)
			} else {
				longestLater = max(longestLater, took)
			}
			sim.timeWrite(3*time.Second, b, all)
			sim.timeWrite(replicationTime, all[2], all)
		}
		falseFailures := failureCount(all)
		sim.net.HealAll()
		healedAfter := sim.waitFor(membershipTimeout, "equal and joined", func() bool { return sameRows(all) && fullyConnected(all) })
		t.Logf("from a to b over the others in at most %v while the stream dies, %v when it is dead; %d false failures; healed after %v", longestAtFirst, longestLater, falseFailures, healedAfter)
		if falseFailures > 0 {
			t.Errorf("a POP that three others can reach was listed as failed %d times", falseFailures)
		}
	})
}
