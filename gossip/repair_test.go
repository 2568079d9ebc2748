package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDigestRepairs checks that a comparison repairs rows that changed without a new timestamp.
func TestDigestRepairs(t *testing.T) {
	needs.Slow(t, needs.Landing)
	t.Parallel()
	bubble(t, memnet.Config{Latency: region}, "a b c", nil, func(t *testing.T, l *lab) {
		for i := range 40 {
			l.pops["a"].write(fmt.Sprint("row", i), i)
		}
		l.startAll()
		l.within(5*time.Second, "equal", l.equal())
		b := l.pops["b"]
		b.store.tamper(backend("row7"), func(r crdt.Record) (crdt.Record, bool) { return r, false }) // the row is lost
		b.store.tamper(backend("row8"), func(r crdt.Record) (crdt.Record, bool) {
			r.Cells = append([]crdt.Cell(nil), r.Cells...)
			r.Cells[0].Stamp.Time -= 1 << 20 // an older state
			return r, true
		})
		if l.equal()() {
			t.Fatal("nothing is damaged")
		}
		took := l.within(5*time.Minute, "repaired", l.equal())
		t.Logf("repaired after %v", took)
		if w := b.weight("row7"); w != 7 {
			t.Errorf("row7 has %d", w)
		}
		var repairs uint64
		for _, p := range l.pops {
			repairs += p.mesh.Stats().Repairs
		}
		if repairs != 2 {
			t.Errorf("%d repairs of 2 rows", repairs)
		}
	})
}

// TestComparisonsTakeTurns: one POP alone can repair the others. It needs one comparison for each.
func TestComparisonsTakeTurns(t *testing.T) {
	t.Parallel()
	bubble(t, memnet.Config{Latency: region}, "a b c d e f g", func(c *Config) { c.Digest = time.Hour }, func(t *testing.T, l *lab) {
		healthy := l.pops["c"]
		healthy.write("row", 1)
		l.startAll()
		l.within(5*time.Second, "equal", l.equal())
		for _, p := range l.pops {
			if p != healthy {
				p.store.tamper(backend("row"), func(r crdt.Record) (crdt.Record, bool) { return r, false })
			}
		}
		for range len(l.pops) - 1 {
			time.Sleep(time.Second) // for the announcement of heads, or the end of the last comparison
			healthy.mesh.Compare(t.Context())
		}
		l.within(time.Second, "repaired", l.equal())
	})
}

// TestOneComparisonAtATime: the answer to a second digest would count as one that was not requested, and end the stream.
func TestOneComparisonAtATime(t *testing.T) {
	t.Parallel()
	bubble(t, memnet.Config{Latency: region}, "a b", nil, func(t *testing.T, l *lab) {
		l.startAll()
		a := l.pops["a"].mesh
		s := a.streams()[0]
		s.requestComparison()
		s.requestComparison()
		time.Sleep(time.Second)
		if stats := a.Stats(); stats.Digests != 1 || stats.Garbage != 0 {
			t.Errorf("%d comparisons and %d bad frames, want 1 and 0", stats.Digests, stats.Garbage)
		}
	})
}

// TestDigestLeavesGrowthAlone checks that POPs with different heads are not compared.
func TestDigestLeavesGrowthAlone(t *testing.T) {
	t.Parallel()
	bubble(t, memnet.Config{Latency: region}, "a b c", func(c *Config) { c.Digest = time.Second }, func(t *testing.T, l *lab) {
		l.startAll()
		for i := range 2000 {
			l.pops[l.names[i%3]].write(fmt.Sprint("row", i%50), i)
			time.Sleep(10 * time.Millisecond)
		}
		l.within(time.Second, "equal", l.equal())
		time.Sleep(5 * time.Second)
		for _, p := range l.pops {
			if s := p.mesh.Stats(); s.Repairs > 0 || s.DigestsDiffer > 0 || s.Digests == 0 {
				t.Errorf("%s took growth for damage: %+v", p.name, s)
			}
		}
	})
}

// TestForgettingIsNoDifference compares POPs that purge tombstones at different times. A tombstone that
// only one of them has is no difference, and is not sent back.
func TestForgettingIsNoDifference(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	bubble(t, memnet.Config{Latency: region}, "a b c", nil, func(t *testing.T, l *lab) {
		l.startAll()
		pops := []*pop{l.pops["a"], l.pops["b"], l.pops["c"]}
		for round := range 40 {
			writer := pops[round%3]
			for i := range 5 {
				writer.write(fmt.Sprint("row", i), round)
			}
			for i := range 5 {
				writer.delete(fmt.Sprint("row", i))
			}
			l.within(time.Second, "equal", l.equal())
			seen := writer.store.heads()
			for _, p := range pops { // without telling its Replicator
				time.Sleep(time.Duration(7*round+1) * time.Second)
				p.store.purgeTombstones(seen)
				p.mesh.Compare(t.Context())
			}
		}
		time.Sleep(5 * time.Minute)
		for _, p := range pops {
			if s := p.mesh.Stats(); s.Digests == 0 || s.DigestsDiffer != 0 || s.Repairs != 0 {
				t.Errorf("%s: of %d digests %d differ, %d repairs", p.name, s.Digests, s.DigestsDiffer, s.Repairs)
			}
		}
	})
}

// TestForgottenDeletes checks a POP that was away while a row was deleted and the tombstone purged. It
// must not bring the row back.
func TestForgottenDeletes(t *testing.T) {
	bubble(t, memnet.Config{Latency: region}, "a b c", nil, func(t *testing.T, l *lab) {
		l.startAll()
		a, b, c := l.pops["a"], l.pops["b"], l.pops["c"]
		for i := range 10 {
			a.write(fmt.Sprint("row", i), i)
		}
		l.within(time.Second, "equal", l.equal())
		c.stop()
		for i := range 5 {
			b.delete(fmt.Sprint("row", i))
		}
		l.within(time.Second, "deleted", l.equal("a", "b"))
		if heads, ok := a.mesh.Confirmed(t.Context(), []string{"a", "b", "c"}); !ok || heads[crdt.Origin{Node: "b", Epoch: 1}] != 0 {
			t.Errorf("confirmed %v, %v: c has not seen the deletes", heads, ok)
		}
		time.Sleep(2 * time.Second) // time to confirm
		for _, p := range []*pop{a, b} {
			heads, ok := p.mesh.Confirmed(t.Context(), []string{"a", "b"})
			if !ok || heads[crdt.Origin{Node: "b", Epoch: 1}] != 5 {
				t.Fatalf("%s: confirmed %v, %v", p.name, heads, ok)
			}
			if n := p.store.purgeTombstones(heads); n != 5 {
				t.Fatalf("%s collected %d deletes", p.name, n)
			}
		}
		c.write("row9", 99) // written while it was alone
		time.Sleep(30 * time.Second)
		c.start()
		l.within(20*time.Second, "equal", l.equal())
		time.Sleep(5 * time.Minute) // time for comparisons
		for _, p := range l.pops {
			for i := range 10 {
				want := int64(i)
				if i < 5 {
					want = -1
				} else if i == 9 {
					want = 99
				}
				if w := p.weight(fmt.Sprint("row", i)); w != want {
					t.Errorf("%s: row%d is %d, want %d", p.name, i, w, want)
				}
			}
			if s := p.mesh.Stats(); s.Repairs != 0 {
				t.Errorf("%s: %d repairs", p.name, s.Repairs)
			}
		}
		if s := c.mesh.Stats(); s.Purged != 5 {
			t.Errorf("c purged %d rows, want 5", s.Purged)
		}
		if _, ok := a.mesh.Confirmed(t.Context(), []string{"a", "nobody"}); ok {
			t.Error("confirmed by somebody who was never there")
		}
	})
}
