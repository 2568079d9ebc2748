package gossip

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
)

// runRelay runs a test above the fanout limit, in which only the relay connects the two other POPs. All have
// the row "first".
func runRelay(t *testing.T, change func(*Config), f func(t *testing.T, l *lab, writer, relay, last *pop)) {
	t.Helper()
	bubble(t, memnet.Config{Latency: region}, "writer relay last", change, func(t *testing.T, l *lab) {
		writer, relay, last := l.pops["writer"], l.pops["relay"], l.pops["last"]
		l.net.Cut(writer.ip, last.ip)
		for _, p := range l.pops {
			p.cfg.FanoutLimit = 2
			p.start()
		}
		for p, cutOff := range map[*pop]*pop{writer: last, last: writer} {
			peers := l.peerList()
			for i := range peers {
				peers[i].Down = peers[i].Node == cutOff.name // otherwise the two would connect by a detour
			}
			p.mesh.SetPeers(peers)
		}
		l.within(time.Minute, "linked", func() bool { return l.neighbourLinks() == 4 })
		writer.write("first", 1)
		time.Sleep(2 * time.Second)
		f(t, l, writer, relay, last)
	})
}

// headsOf returns the heads that a peer has confirmed to p.
func (p *pop) headsOf(peer *pop) crdt.VersionVector {
	for _, st := range p.mesh.Peers() {
		if st.Node == peer.name {
			return st.Heads
		}
	}
	return nil
}

func TestRelayThatCannotStoreConfirmsNothing(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*memStore){
		"full disk": func(s *memStore) { s.fail = errors.New("disk full") },
		"slow disk": func(s *memStore) { s.slow = 4 * time.Minute },
	} {
		t.Run(name, func(t *testing.T) {
			runRelay(t, nil, func(t *testing.T, l *lab, writer, relay, last *pop) {
				purges := func(p *pop) bool {
					confirmed, ok := p.mesh.Confirmed(t.Context(), l.names)
					return ok && p.store.purgeTombstones(confirmed) > 0
				}
				relay.store.set(func() { fault(relay.store) })
				writer.delete("first")
				l.within(3*region, "forwarded", func() bool { return last.weight("first") == -1 })
				for range 200 { // two stability rounds
					for _, p := range []*pop{writer, last} {
						if heads := p.headsOf(relay); !maps.Equal(heads, relay.store.heads()) || purges(p) {
							t.Fatalf("%s takes the delete as stored by the relay: heads %v", p.name, heads)
						}
					}
					time.Sleep(time.Second)
				}
				relay.store.set(func() { relay.store.fail, relay.store.slow = nil, 0 })
				l.within(time.Minute, "confirmed", func() bool { return last.headsOf(relay).Covers(writer.store.heads()) })
				l.within(3*time.Minute, "purged", func() bool { return purges(last) })
			})
		})
	}
}

func TestForwardedWriteConfirmsNothing(t *testing.T) {
	t.Parallel()
	bubble(t, memnet.Config{Latency: region}, "a b c", func(c *Config) { c.FanoutLimit = 2 }, func(t *testing.T, l *lab) {
		l.pops["a"].start()
		l.pops["c"].start()
		b := connectAsB(l, validHello())
		b.send(appendFrame(nil, kindLink, appendLink(linkChosen)))
		l.within(5*time.Second, "linked", func() bool { return l.neighbourLinks() == 3 })
		l.slowStores(time.Second)
		l.pops["c"].write("row", 1)
		pushed := b.readUntil(kindDelta) != nil
		if stored := l.pops["a"].weight("row") == 1; !pushed || stored {
			t.Errorf("pushed %t, stored by then %t", pushed, stored)
		}

		other := crdt.Range{Origin: crdt.Origin{Node: "x", Epoch: 1}, To: 1}
		b.send(appendFrame(nil, kindDelta, deltaFrame{delta: crdt.Delta{Ranges: []crdt.Range{other}}}.append))
		time.Sleep(2 * region)
		if l.pops["a"].headsOf(l.pops["b"])[other.Origin] != 0 {
			t.Error("a forwarded range counts as stored")
		}
	})
}

func TestWriteToAnUnknownTableIsStoredFirst(t *testing.T) {
	t.Parallel()
	withoutBackends := func(c *Config) { c.Tables = func() []string { return []string{"services"} } }
	runRelay(t, withoutBackends, func(t *testing.T, l *lab, writer, relay, last *pop) {
		relay.store.set(func() { relay.store.slow = time.Second })
		writer.write("row", 1)
		l.within(time.Second+3*region, "forwarded", func() bool { return last.weight("row") == 1 })
		if relay.weight("row") != 1 {
			t.Error("the relay has forwarded a record before it could declare its table")
		}
	})
}

func TestDeltaWithVeryManyRangesIsPulled(t *testing.T) {
	t.Parallel()
	for ranges, wantPull := range map[uint32]bool{maxForwardedRanges: false, maxForwardedRanges + 1: true} {
		runRelay(t, nil, func(t *testing.T, l *lab, writer, _, last *pop) {
			heads := crdt.VersionVector{}
			for epoch := range ranges {
				heads[crdt.Origin{Node: writer.name, Epoch: 1<<20 + epoch}] = 1
			}
			before := last.mesh.Stats().Pulls
			writer.mesh.streams()[0].queueDelta(crdt.Delta{Ranges: crdt.VersionVector{}.Missing(heads)})
			l.within(5*time.Second, "arrived", func() bool { return last.store.heads().Covers(heads) })
			if pulled := last.mesh.Stats().Pulls > before; pulled != wantPull {
				t.Errorf("%d ranges: pulled %t", ranges, pulled)
			}
		})
	}
}

func TestWriteThatWaitsInAnInboxIsNotPulled(t *testing.T) {
	t.Parallel()
	runRelay(t, nil, func(t *testing.T, l *lab, writer, _, last *pop) {
		last.store.set(func() { last.store.slow = 30 * time.Second }) // longer than a round of anti-entropy
		before := last.mesh.Stats().Pulls
		writer.write("row", 1)
		l.within(time.Minute, "equal", l.equal())
		if n := last.mesh.Stats().Pulls - before; n > 0 {
			t.Errorf("%d pulls", n)
		}
	})
}

func TestStoppingPOPSendsItsGatheredWrites(t *testing.T) {
	t.Parallel()
	runRelay(t, func(c *Config) { c.Gather, c.Grace = time.Minute, time.Hour }, func(t *testing.T, l *lab, writer, relay, _ *pop) {
		for i := range 2 * gatherBurst {
			writer.write(fmt.Sprint("row", i), 1)
			time.Sleep(2 * region)
		}
		if l.equal(writer.name, relay.name)() {
			t.Fatal("no write was gathered")
		}
		writer.stop()
		l.within(3*region, "equal", l.equal())
	})
}

// TestPushBetweenTheFramesOfAPull: the last frame has the ranges but not all records, so it must not be forwarded.
func TestPushBetweenTheFramesOfAPull(t *testing.T) {
	var h heldFrames
	withRange := crdt.Delta{Ranges: []crdt.Range{{To: 1}}}
	for _, f := range []deltaFrame{{pull: 1}, {delta: withRange}, {pull: 1, delta: withRange}, {pull: 1, delta: withRange}} {
		h.add(inboxItem{deltaFrame: f}, time.Time{})
	}
	for n, i := range h.add(inboxItem{pulled: &pulledFrame{}}, time.Time{})[:4] {
		if i.continues != (n == 2) {
			t.Errorf("frame %d continues an earlier one: %t", n, i.continues)
		}
	}
}
