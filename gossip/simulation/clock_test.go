package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// startWithClockAhead starts five POPs, and the clock of c is ahead.
func startWithClockAhead(sim *simulation, ahead time.Duration) (pops []*pop, c *pop, others []*pop) {
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		sim.addPOP(name)
	}
	pops, c = sim.pops, sim.pops[2]
	c.clockSkew = ahead
	for _, p := range pops {
		p.start()
	}
	sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(pops) })
	return pops, c, except(pops, c)
}

// A POP whose clock is an hour ahead uses mesh time for its writes, also while it is cut off.
func TestClockAhead(t *testing.T) {
	simulate(t, defaultNetwork, func(sim *simulation) {
		all, c, _ := startWithClockAhead(sim, time.Hour)
		equalAfter := sim.waitFor(5*time.Second, "equal", func() bool { return sameRows(all) })
		time.Sleep(10 * time.Second) // for the first pings
		checkMeshTime := func(when string) {
			t.Helper()
			for _, p := range all {
				if off := p.current.Load().replicator.Offset() + p.clockSkew; off.Abs() > 2*jitter {
					t.Errorf("%s: %s's mesh time is %v off, its clock %v", when, p.name, off, p.clockSkew)
				}
			}
		}
		checkMeshTime("joined")
		var longest time.Duration
		for i := range 20 {
			longest = max(longest, sim.timeWrite(replicationTime, all[i%5], all))
		}
		// The later write wins, whichever POP it is from.
		c.write("row", 1)
		time.Sleep(2 * jitter)
		later := all[0].write("row", 2)
		sim.waitFor(replicationTime, "equal after the later write", func() bool { return haveWrite(all, "row", later) })

		sim.net.Partition(c.ip)
		time.Sleep(time.Minute)
		checkMeshTime("cut off")
		ahead := func(s crdt.Stamp) time.Duration {
			return time.Duration(s.Time.Milli()-time.Now().UnixMilli()) * time.Millisecond
		}
		isolatedAhead := ahead(c.write("row", 3))
		if isolatedAhead.Abs() > 2*jitter {
			t.Errorf("the timestamps of c's writes while it is cut off are %v ahead", isolatedAhead)
		}
		time.Sleep(2 * jitter)
		later = all[0].write("row", 4)
		sim.net.HealAll()
		healedAfter := sim.waitFor(10*time.Second, "equal", func() bool { return sameRows(all) })
		if !haveWrite(all, "row", later) {
			t.Errorf("c's earlier write has won: %v over %v", c.cell("row").Stamp, later)
		}
		t.Logf("equal %v after joining; a write took at most %v; c alone is %v off mesh time; healed: equal after %v", equalAfter, longest, isolatedAhead, healedAfter)
	})
}

// A POP whose clock is ahead, and that starts without a connection, cannot know mesh time. The
// others quarantine its writes until they are due, and merge all others as usual.
func TestClockAheadAtStart(t *testing.T) {
	const skew = 3 * time.Minute
	simulate(t, defaultNetwork, func(sim *simulation) {
		all, c, rest := startWithClockAhead(sim, skew)
		c.stop()
		sim.net.Partition(c.ip)
		c.start()
		early := c.write("early", 1)
		writtenAt := time.Now()
		sim.net.HealAll()
		sim.waitFor(membershipTimeout, "joined", func() bool { return fullyConnected(all) })
		sim.waitFor(time.Second, "caught up", func() bool { // if both ends have dialed, one stream first replaces the other
			return !slices.ContainsFunc(rest, func(p *pop) bool { return !p.store.heads().Covers(c.store.heads()) })
		})
		for i := range 30 {
			sim.timeWrite(replicationTime, all[i%5], all)
			time.Sleep(time.Second)
		}
		sim.waitFor(time.Second, "equal among the others", func() bool {
			heads := rest[0].store.heads()
			_, sum, _, held := rest[0].store.summary()
			for _, p := range all[1:] {
				_, s, _, h := p.store.summary()
				if !p.store.heads().Covers(heads) || p != c && (s != sum || h != held) {
					return false
				}
			}
			return held == 1
		})
		overtaken := rest[1].write("early", 2)
		sim.waitFor(replicationTime, "written again where it is quarantined", func() bool { return haveWrite(rest, "early", overtaken) })
		sim.waitFor(skew+5*time.Second, "equal", func() bool { return sameRows(all) })
		if !haveWrite(all, "early", early) {
			t.Errorf("%v has won over %v", c.cell("early").Stamp, early)
		}
		t.Logf("c's write from before it joined reached all after %v", time.Since(writtenAt))
		if d := time.Since(writtenAt); d < skew-time.Second {
			t.Errorf("a write with a timestamp %v ahead was merged after %v", skew, d)
		}
	})
}
