package gossip

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const eightNames = "a b c d e f g h"

// neighbourLinks returns the number of neighbours, added up over all POPs.
func (l *lab) neighbourLinks() (n int) {
	for _, p := range l.pops {
		if p.mesh == nil || p.cancel == nil {
			continue
		}
		for _, st := range p.mesh.Peers() {
			if st.Neighbour {
				n++
			}
		}
	}
	return n
}

// loadRecorder records the loads that every POP has received.
type loadRecorder struct {
	mu       sync.Mutex
	received map[string]map[string]*loadRecord // by receiver and sender
}

func (c *loadRecorder) attach(t *testing.T, cfg *Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.received == nil {
		c.received = map[string]map[string]*loadRecord{}
	}
	node := cfg.Node
	c.received[node] = map[string]*loadRecord{}
	cfg.WholeLoad = func() Load {
		return Load{Life: cfg.Life, Whole: true, Counts: map[string]int64{"backend of " + node: 1}}
	}
	cfg.TookLoad = func(peer string, l Load) {
		if peer == node {
			t.Errorf("%s receives its own load", node)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		e := c.received[node][peer]
		if e == nil || e.life < l.Life {
			e = &loadRecord{life: l.Life}
			c.received[node][peer] = e
		}
		e.addReceived(t, l)
	}
}

// allKnow reports whether each of these POPs knows that every other one has want connections.
func (c *loadRecorder) allKnow(names []string, want int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range names {
		for _, peer := range names {
			if node != peer && (c.received[node][peer] == nil || c.received[node][peer].counts["backend of "+peer] != want) {
				return false
			}
		}
	}
	return true
}

// runEightPOPs runs a test with eight POPs, each of which has a few neighbours.
func runEightPOPs(t *testing.T, change func(*Config), f func(t *testing.T, l *lab)) {
	t.Helper()
	for _, limit := range []int{2, 3} {
		t.Run(fmt.Sprint("limit ", limit), func(t *testing.T) {
			bubble(t, memnet.Config{Latency: region}, eightNames, func(c *Config) {
				c.FanoutLimit = limit
				if change != nil {
					change(c)
				}
			}, func(t *testing.T, l *lab) {
				for _, name := range l.names {
					l.pops[name].start()
				}
				time.Sleep(2 * time.Second)
				f(t, l)
			})
		})
	}
}

// TestOverlayOfEight checks that each record reaches every POP about once, that every POP knows all loads,
// and that there are few streams.
func TestOverlayOfEight(t *testing.T) {
	var all loadRecorder
	runEightPOPs(t, func(c *Config) { all.attach(t, c) }, func(t *testing.T, l *lab) {
		if n := l.neighbourLinks(); n < 16 || n > 44 {
			t.Errorf("%d neighbours in all, of 56", n)
		}
		l.within(5*time.Second, "received", func() bool { return all.allKnow(l.names, 1) })
		for i := range 6 {
			for _, name := range l.names {
				l.pops[name].write("at "+name, i)
			}
			took := l.within(6*region+30*time.Millisecond, "equal", l.equal())
			if i == 0 {
				t.Logf("everywhere after %v", took)
				for _, p := range l.pops {
					p.resetRecordsIn()
				}
			}
			time.Sleep(time.Second)
		}
		copies, pulls := 0, 0
		for _, p := range l.pops {
			copies += p.recordsIn()
			pulls += int(p.mesh.Stats().Pulls)
		}
		if per := float64(copies) / (5 * 8 * 7); per > 1.3 {
			t.Errorf("%.2f copies of each record at each POP", per)
		}
		if pulls > 0 {
			t.Errorf("%d pulls, and nothing was lost", pulls)
		}
		for _, name := range l.names {
			l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: 7}})
		}
		took := l.within(time.Second, "received again", func() bool { return all.allKnow(l.names, 7) })
		t.Logf("received everywhere after %v", took)
	})
}

// TestAntiEntropyDuringWrites checks that rounds of anti-entropy do not pull records that are on their way.
func TestAntiEntropyDuringWrites(t *testing.T) {
	needs.Slow(t)
	runEightPOPs(t, func(c *Config) { c.AntiEntropy = 50 * time.Millisecond }, func(t *testing.T, l *lab) {
		writeFor := func(d time.Duration) {
			for i := range int(d / (2 * region)) {
				for _, name := range l.names {
					l.pops[name].write("at "+name, i)
				}
				time.Sleep(2 * region)
			}
			l.within(time.Second, "equal", l.equal())
		}
		writeFor(time.Second) // pulls repair the broadcast trees while they form
		before := map[string]Stats{}
		for _, name := range l.names {
			before[name] = l.pops[name].mesh.Stats()
		}
		writeFor(4 * time.Second)
		for _, name := range l.names {
			after := l.pops[name].mesh.Stats()
			if n := after.Rounds - before[name].Rounds; n < 40 {
				t.Errorf("%s: only %d rounds", name, n)
			}
			if n := after.Pulls - before[name].Pulls; n > 0 {
				t.Errorf("%s: %d pulls, and nothing was lost", name, n)
			}
		}
	})
}

// status returns the state of a peer, or a PeerStatus with only its name.
func (p *pop) status(peer string) (st PeerStatus) {
	for _, st = range p.mesh.Peers() {
		if st.Node == peer {
			return st
		}
	}
	return PeerStatus{Node: peer}
}

// resetRecordsIn makes recordsIn count from 0.
func (p *pop) resetRecordsIn() { p.counted = 0; p.counted = p.recordsIn() }

func (p *pop) recordsIn() (n int) {
	for _, st := range p.mesh.Peers() {
		n += int(st.RecordsIn)
	}
	return n - p.counted
}

// TestOverlayDirectMessages checks that messages arrive at POPs without a stream. The stream that is
// opened for them ends when it is no longer needed.
func TestOverlayDirectMessages(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	var mu sync.Mutex
	heard := map[string]bool{}
	runEightPOPs(t, func(c *Config) {
		c.Stray = 24 * time.Hour // would open streams too
		node := c.Node
		c.TookNote = func(peer string, msg DirectMessage) error {
			mu.Lock()
			defer mu.Unlock()
			heard[peer+node] = string(msg.Body) == "last"
			return nil
		}
	}, func(t *testing.T, l *lab) {
		time.Sleep(time.Minute) // streams that were opened at the start have ended
		before := l.connected()
		if before != l.neighbourLinks() || before == 56 {
			t.Errorf("%d streams, %d neighbours", before, l.neighbourLinks())
		}
		for _, from := range l.names {
			for _, to := range l.names {
				l.pops[from].mesh.SendNote(to, DirectMessage{Key: "k", Body: []byte("first")})
				l.pops[from].mesh.SendNote(to, DirectMessage{Key: "k", Body: []byte("last")})
			}
		}
		l.within(5*time.Second, "received", func() bool {
			for _, from := range l.names { // if both sides open a stream, one ends and may lose a message
				for _, to := range l.names {
					l.pops[from].mesh.SendNote(to, DirectMessage{Key: "k", Body: []byte("last")})
				}
			}
			mu.Lock()
			defer mu.Unlock()
			n := 0
			for _, last := range heard {
				if last {
					n++
				}
			}
			return n == 56
		})
		if n := l.connected(); n != 56 {
			t.Errorf("%d streams", n)
		}
		l.within(2*time.Minute, "as before", func() bool { return l.connected() == before })
		clear(heard)
		// A stream stays open as long as messages are sent, even if there is no answer.
		var to string
		for _, name := range l.names {
			if st := l.pops["a"].status(name); name != "a" && !st.Connected {
				to = name
			}
		}
		since := time.Time{}
		for i := range 100 {
			l.pops["a"].mesh.SendNote(to, DirectMessage{Key: "k"})
			time.Sleep(time.Second)
			if st := l.pops["a"].status(to); i == 1 {
				since = st.Since
			} else if i > 1 && (!st.Connected || st.Since != since) {
				t.Fatalf("after %d s: %+v", i, st)
			}
		}
	})
}

// TestStabilityRound checks that a delete is confirmed when every POP has it, and not while one of them
// is off.
func TestStabilityRound(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	runEightPOPs(t, nil, func(t *testing.T, l *lab) {
		a := l.pops["a"]
		a.write("x", 1)
		l.pops["h"].stop()
		a.delete("x")
		at := crdt.Origin{Node: "a", Epoch: 1}
		confirmed := func() bool {
			all, ok := a.mesh.Confirmed(t.Context(), l.names)
			return ok && all[at] == 2
		}
		for range 40 {
			time.Sleep(10 * time.Second)
			if confirmed() {
				t.Fatal("confirmed, and h has not seen it")
			}
			if _, ok := a.mesh.Confirmed(t.Context(), []string{"nobody"}); ok {
				t.Fatal("confirmed by nobody")
			}
		}
		l.pops["h"].start()
		took := l.within(5*time.Minute, "confirmed", confirmed)
		t.Logf("confirmed after %v", took)
		for _, name := range l.names {
			if all, ok := l.pops[name].mesh.Confirmed(t.Context(), l.names); ok && all[at] > 2 {
				t.Errorf("%s: %v", name, all)
			}
		}
	})
}

// TestOverlayClock checks that mesh time follows most POPs, not most neighbours.
func TestOverlayClock(t *testing.T) {
	ahead := map[string]time.Duration{"a": time.Hour, "b": time.Hour, "c": time.Hour}
	runEightPOPs(t, func(c *Config) {
		skew := ahead[c.Node]
		c.Now = func() time.Time { return time.Now().Add(skew) }
	}, func(t *testing.T, l *lab) {
		time.Sleep(5 * time.Second)
		for _, name := range l.names {
			if off := l.pops[name].mesh.Offset() + ahead[name]; off.Abs() > 2*region {
				t.Errorf("%s's mesh time is %v off", name, off)
			}
			if !l.pops[name].mesh.ClockKnown() {
				t.Errorf("%s knows no other clock", name)
			}
		}
	})
}

// TestOverlayClockWithLoad checks that loads that wait for the next heartbeat do not move mesh time. Half
// of the POPs are an hour ahead, so mesh time is the latest of the four other clocks: it moves as soon as
// one of these seems to run ahead.
func TestOverlayClockWithLoad(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	ahead := map[string]time.Duration{"a": time.Hour, "b": time.Hour, "c": time.Hour, "d": time.Hour}
	runEightPOPs(t, func(c *Config) {
		skew := ahead[c.Node]
		c.Now = func() time.Time { return time.Now().Add(skew) }
	}, func(t *testing.T, l *lab) {
		worst := map[string]time.Duration{}
		for i := range 100 {
			for _, name := range l.names {
				l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: int64(i)}})
			}
			time.Sleep(minHeartbeatInterval - 10*time.Millisecond) // so loads wait for different times
			for _, name := range l.names {
				if off := l.pops[name].mesh.Offset() + ahead[name]; off.Abs() > worst[name].Abs() {
					worst[name] = off
				}
			}
		}
		for _, name := range l.names {
			if worst[name].Abs() > time.Millisecond {
				t.Errorf("%s's mesh time is up to %v off", name, worst[name])
			}
		}
	})
}

// TestOverlayAndFullMesh mixes POPs with different limits. A POP with a higher limit
// has streams to all. All POPs get all records and loads.
func TestOverlayAndFullMesh(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, meshed := range []string{"d", "abdeg"} {
		var all loadRecorder
		runEightPOPs(t, func(c *Config) {
			if all.attach(t, c); strings.Contains(meshed, c.Node) {
				c.FanoutLimit = 100
			}
		}, func(t *testing.T, l *lab) {
			l.within(5*time.Second, "received", func() bool { return all.allKnow(l.names, 1) })
			n := 0
			for _, st := range l.pops["d"].mesh.Peers() {
				if st.Connected {
					n++
				}
			}
			if n != 7 {
				t.Errorf("d has %d streams", n)
			}
			for _, name := range l.names {
				l.pops[name].write("at "+name, 1)
				l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: 2}})
			}
			l.within(time.Second, "equal", l.equal())
			l.within(time.Second, "received", func() bool { return all.allKnow(l.names, 2) })
		})
	}
}

// TestOverlayGrowsAndShrinks takes a mesh above the limit and back. Nothing gets lost on the way.
func TestOverlayGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	var all loadRecorder
	bubble(t, memnet.Config{Latency: region}, eightNames, func(c *Config) {
		all.attach(t, c)
		c.FanoutLimit, c.Stray = 7, 24*time.Hour
	}, func(t *testing.T, l *lab) {
		names := l.names
		l.names = names[:7]
		l.startAll()
		time.Sleep(time.Minute)
		if n := l.connected(); n != 42 || l.neighbourLinks() != 0 {
			t.Errorf("%d streams of 42, %d neighbours", n, l.neighbourLinks())
		}
		list := func() {
			for _, name := range l.names {
				l.pops[name].mesh.SetPeers(l.peerList())
			}
		}
		l.names = names
		l.pops["h"].start()
		list()
		time.Sleep(2 * time.Minute)
		if n := l.connected(); n > 44 || n != l.neighbourLinks() {
			t.Errorf("%d streams, %d neighbours", n, l.neighbourLinks())
		}
		l.pops["c"].write("x", 1)
		l.within(time.Second, "equal", l.equal())
		for _, name := range l.names {
			l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: 5}})
		}
		l.within(time.Second, "received", func() bool { return all.allKnow(l.names, 5) })
		l.pops["h"].stop()
		l.names = names[:7]
		list()
		l.within(40*time.Second, "connected", func() bool { return l.connected() == 42 && l.neighbourLinks() == 0 })
		for _, name := range l.names {
			l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: 6}})
		}
		l.within(time.Second, "received", func() bool { return all.allKnow(l.names, 6) })
	})
}

// TestIdleHeartbeatsWait: heartbeats without news wait at the POPs that forward them, but not so long that a
// POP counts as silent. News does not wait.
func TestIdleHeartbeatsWait(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	var mu sync.Mutex
	var oldestIdle, oldestNews, longestGap time.Duration
	news := 0
	runEightPOPs(t, func(c *Config) {
		heard := map[string]time.Time{}
		c.TookLoad = func(peer string, l Load) {
			mu.Lock()
			defer mu.Unlock()
			if len(l.Counts) > 0 {
				oldestNews, news = max(oldestNews, l.Age), news+1
			} else {
				oldestIdle = max(oldestIdle, l.Age)
			}
			if last, ok := heard[peer]; ok {
				longestGap = max(longestGap, time.Since(last))
			}
			heard[peer] = time.Now()
		}
	}, func(t *testing.T, l *lab) {
		publish := func(counts map[string]int64) {
			for _, name := range l.names { // each POP at its own moment of the second
				l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: counts})
				time.Sleep(time.Second / time.Duration(len(l.names)))
			}
		}
		for range promptEvery {
			publish(nil)
		}
		mu.Lock()
		oldestIdle, oldestNews, longestGap, news = 0, 0, 0, 0
		mu.Unlock()
		for range promptEvery + 4 {
			publish(nil)
		}
		publish(map[string]int64{"backend": 1})
		publish(nil)
		mu.Lock()
		defer mu.Unlock()
		if oldestIdle < idleHeartbeat/2 || oldestIdle > maxWaitingAge+4*region || longestGap >= 2500*time.Millisecond {
			t.Errorf("the oldest idle heartbeat took %v, and the longest gap was %v", oldestIdle, longestGap)
		}
		if news != 8*7 || oldestNews > 5*region {
			t.Errorf("news arrived %d times, want 56; the oldest took %v", news, oldestNews)
		}
	})
}
