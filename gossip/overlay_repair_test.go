package gossip

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOverlayReplacesNeighbours stops two of eight POPs. The others choose new neighbours and stay
// connected. When the two are back, they get everything.
func TestOverlayReplacesNeighbours(t *testing.T) {
	needs.Slow(t)
	var all loadRecorder
	runEightPOPs(t, func(c *Config) { all.attach(t, c) }, func(t *testing.T, l *lab) {
		for _, name := range []string{"b", "f"} {
			l.pops[name].stop()
		}
		rest := []string{"a", "c", "d", "e", "g", "h"}
		for i := range 5 {
			for _, name := range rest {
				l.pops[name].write("at "+name, i)
			}
			l.within(2*time.Second, "equal", l.equal(rest...))
			time.Sleep(time.Second)
		}
		for _, name := range rest {
			l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: 3}})
		}
		l.within(3*time.Second, "received", func() bool { return all.allKnow(rest, 3) })
		for _, name := range []string{"b", "f"} {
			all.mu.Lock()
			all.received[name] = map[string]*loadRecord{}
			for _, ears := range all.received {
				delete(ears, name)
			}
			all.mu.Unlock()
			l.pops[name].start()
		}
		l.within(15*time.Second, "equal", l.equal())
		for _, name := range []string{"b", "f"} {
			l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: 3}})
		}
		l.within(15*time.Second, "received", func() bool { return all.allKnow(l.names, 3) })
	})
}

// TestOverlayAfterPartition checks that two halves of a mesh find each other again after a partition.
func TestOverlayAfterPartition(t *testing.T) {
	needs.Slow(t)
	runEightPOPs(t, nil, func(t *testing.T, l *lab) {
		left, right := l.names[:4], l.names[4:]
		var ips []string
		for _, name := range left {
			ips = append(ips, l.pops[name].ip)
		}
		l.net.Partition(ips...)
		time.Sleep(time.Minute)
		l.pops["a"].write("left", 1)
		l.pops["h"].write("right", 1)
		l.within(5*time.Second, "the left is whole", l.equal(left...))
		l.within(5*time.Second, "the right is whole", l.equal(right...))
		if l.equal()() {
			t.Fatal("nothing is cut")
		}
		l.net.HealAll()
		took := l.within(15*time.Second, "equal", l.equal())
		t.Logf("equal after %v", took)
	})
}

// TestOverlaySilentNeighbour checks that records and loads soon arrive by other ways if a neighbour
// forwards nothing.
func TestOverlaySilentNeighbour(t *testing.T) {
	var all loadRecorder
	runEightPOPs(t, func(c *Config) { all.attach(t, c) }, func(t *testing.T, l *lab) {
		for _, name := range l.names {
			l.pops[name].write("at "+name, 0)
		}
		l.within(5*time.Second, "received", func() bool { return all.allKnow(l.names, 1) })
		const silent = "c"
		m := l.pops[silent].mesh
		quiet := func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, node := range m.topology.trees.Links() {
				m.topology.trees.Pruned(node, l.names)
			}
		}
		others := slices.DeleteFunc(slices.Clone(l.names), func(name string) bool { return name == silent })
		for i := range 5 {
			quiet()
			for _, name := range others {
				l.pops[name].write("at "+name, i+1)
				l.pops[name].mesh.PublishLoad(Load{Life: l.pops[name].cfg.Life, Counts: map[string]int64{"backend of " + name: int64(i + 2)}})
			}
			l.within(2*time.Second, "equal", l.equal())
			quiet()
			l.within(6*time.Second, "received", func() bool { return all.allKnow(others, int64(i+2)) })
		}
	})
}

// TestOverlayInPieces checks that connections to random POPs deliver records if the neighbours do not
// connect all POPs.
func TestOverlayInPieces(t *testing.T) {
	bubble(t, memnet.Config{Latency: region}, eightNames, func(c *Config) { c.FanoutLimit = 2 }, func(t *testing.T, l *lab) {
		left, right := l.names[:4], l.names[4:]
		list := func(name string, of []string, more ...string) {
			var peers []Peer
			for _, p := range l.peerList() {
				if slices.Contains(of, p.Node) || slices.Contains(more, p.Node) {
					peers = append(peers, p)
				}
			}
			l.pops[name].mesh.SetPeers(peers)
		}
		for _, name := range l.names {
			l.pops[name].start()
		}
		time.Sleep(time.Second)
		for _, name := range left {
			list(name, left)
		}
		for _, name := range right {
			list(name, right)
		}
		time.Sleep(2 * time.Minute) // streams to POPs that are not listed have ended
		l.pops["a"].write("left", 1)
		l.pops["h"].write("right", 1)
		l.within(5*time.Second, "the left is whole", l.equal(left...))
		l.within(5*time.Second, "the right is whole", l.equal(right...))
		if l.equal()() {
			t.Fatal("nothing is cut")
		}
		// Make a choose neighbours only on the left, although it knows h.
		m := l.pops["a"].mesh
		list("a", left, "h")
		m.mu.Lock()
		m.peers["h"].refusesUntil = time.Now().Add(time.Hour)
		m.mu.Unlock()
		took := l.within(5*time.Minute, "equal", l.equal())
		t.Logf("equal after %v", took)
	})
}

// TestHeartbeatState checks that counts of 0 are removed and that memory is limited.
func TestHeartbeatState(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	var state heartbeatState
	now := time.Now()
	if state.apply(heartbeat{load: Load{Life: 1, Seq: 1}}, now) {
		t.Error("a change, and nothing that it changes")
	}
	first := map[string]int64{"x": 1, "y": 0}
	state.apply(heartbeat{load: Load{Life: 1, Seq: 1, Whole: true, Counts: first}}, now)
	state.apply(heartbeat{prevSeq: 1, load: Load{Life: 1, Seq: 2, Counts: map[string]int64{"x": 0, "z": 3}}}, now)
	if want := map[string]int64{"z": 3}; !maps.Equal(state.load.Counts, want) {
		t.Errorf("%v, want %v", state.load.Counts, want)
	}
	if first["x"] != 1 {
		t.Error("what others send was written to")
	}
	for i := range 3 {
		hb := heartbeat{prevSeq: uint64(2 + i), load: Load{Life: 1, Seq: uint64(3 + i), Counts: map[string]int64{}, Verdicts: map[string]LoadVerdict{}}}
		for n := range maxEntriesPerPOP {
			hb.load.Counts[fmt.Sprint(i, n)] = 1
			hb.load.Verdicts[fmt.Sprint(i, n)] = LoadVerdict{}
		}
		state.apply(hb, now)
	}
	if c, k := len(state.load.Counts), len(state.load.Verdicts); c > maxEntriesPerPOP || k > maxEntriesPerPOP {
		t.Errorf("%d counts and %d verdicts are kept", c, k)
	}
}
