package sqlite

import (
	"fmt"
	"maps"
	"os"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// sameHeads fails unless each POP has all writes of the other.
func sameHeads(t testing.TB, a, b *pop) {
	t.Helper()
	x, y := must(a.Heads(t.Context())), must(b.Heads(t.Context()))
	if !maps.Equal(x, y) {
		t.Fatalf("heads of %s %v, of %s %v", a.life.Node, x, b.life.Node, y)
	}
}

// exchange sends all writes in both directions.
func exchange(a, b *pop) {
	a.pull(b, 1<<20)
	b.pull(a, 1<<20)
	a.pull(b, 1<<20)
}

// TestNoRestampAfterFirstPeer: a POP whose mesh time was two seconds ahead keeps its
// timestamps when it hears a peer without its writes, because a third POP may have them.
func TestNoRestampAfterFirstPeer(t *testing.T) {
	now, ahead := wall(), int64(2000)
	p := &pop{Store: openStore(t, newPath(t)), t: t, life: Life{Node: "sa"}, now: func() int64 { return now + ahead }}
	p.heard = func() bool { return true }
	p.begin()
	q, r := newPop(t, newPath(t), "us"), newPop(t, newPath(t), "eu")
	q.now, r.now = func() int64 { return now + 2000 }, func() int64 { return now }
	put(t, r.Store, "other")
	r.takeLocalChanges()
	exchange(p, r)
	exchange(q, r)

	put(t, p.Store, "row")
	p.takeLocalChanges()
	q.pull(p, 1<<20) // r is disconnected
	ahead = 0
	p.begin()
	r.pull(p, 1<<20)
	raw(t, p.path, "UPDATE backends SET weight = 9 WHERE id = 'row'")
	p.takeLocalChanges()
	now += 3000
	must(r.Release(t.Context()))
	exchange(p, q)
	exchange(q, r)
	exchange(p, r)
	for _, other := range []*pop{q, r} {
		sameHeads(t, p, other)
		wantEqual(t, p, other)
	}
	if got := p.record("row").Cell("weight").Value; got != crdt.IntValue(9) {
		t.Errorf("its last write was undone: %v", got)
	}
}

// TestOldStampsComeBack: if there is a copy of a write from before the restamp, it comes
// back and is merged. No POP claims to have a write that it lacks.
func TestOldStampsComeBack(t *testing.T) {
	p, meets := newLonelyPop(t, hour)
	put(t, p.Store, "row", "other")
	p.takeLocalChanges()
	raw(t, p.path, "DELETE FROM backends WHERE id = 'other'")
	p.takeLocalChanges()
	must(p.Collect(t.Context(), must(p.Heads(t.Context())))) // no other POP may see the delete
	copied := newPath(t)
	if err := p.Backup(t.Context(), copied); err != nil {
		t.Fatal(err)
	}
	q, r := newPop(t, copied, "us"), newPop(t, newPath(t), "eu")
	now := wall()
	meets(now)
	q.now, r.now = func() int64 { return now }, func() int64 { return now }
	exchange(p, r)
	sameHeads(t, p, r)
	wantEqual(t, p, r)
	raw(t, p.path, "UPDATE backends SET weight = 9 WHERE id = 'row'")
	p.takeLocalChanges()
	for range 2 {
		for _, pair := range [][2]*pop{{p, q}, {q, r}, {p, r}} {
			exchange(pair[0], pair[1])
		}
	}
	now += 2 * hour
	meets(now)
	for _, x := range []*pop{p, q, r} {
		must(x.Release(t.Context()))
	}
	sameHeads(t, p, q)
	sameHeads(t, p, r)
	wantEqual(t, p, q)
	wantEqual(t, p, r)
}

// TestQuarantinedIsNotLost: a change that one POP has in quarantine and another has merged
// is kept, even if its author, after a restore of an older file, writes the row again with
// a lower stamp.
func TestQuarantinedIsNotLost(t *testing.T) {
	now := wall()
	p, q, r := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us"), newPop(t, newPath(t), "eu")
	put(t, p.Store, "row")
	p.takeLocalChanges()
	exchange(p, q)
	exchange(p, r)
	copied := newPath(t)
	if err := p.Backup(t.Context(), copied); err != nil {
		t.Fatal(err)
	}
	p.now, q.now, r.now = func() int64 { return now + 2000 }, func() int64 { return now }, func() int64 { return now + 2000 }
	raw(t, p.path, "UPDATE backends SET weight = 7 WHERE id = 'row'")
	p.takeLocalChanges()
	q.pull(p, 1<<20)
	r.pull(p, 1<<20)
	p.now = q.now
	p.restore(copied)
	raw(t, p.path, "UPDATE backends SET weight = 8 WHERE id = 'row'")
	p.takeLocalChanges()
	for _, pair := range [][2]*pop{{p, q}, {q, r}, {p, r}, {p, q}} {
		exchange(pair[0], pair[1])
	}
	now += 3000
	for _, x := range []*pop{p, q, r} {
		must(x.Release(t.Context()))
	}
	sameHeads(t, p, q)
	sameHeads(t, p, r)
	wantEqual(t, p, q)
	wantEqual(t, p, r)
}

// TestCopiedFileFromTheFuture: a POP starts with the file of another whose clock was in the
// year 2262. It cannot give those writes new stamps, so its peer keeps them in the quarantine
// and shows other rows, until the operator releases them.
func TestCopiedFileFromTheFuture(t *testing.T) {
	source, _ := newLonelyPop(t, year2262-wall())
	put(t, source.Store, "row")
	source.takeLocalChanges()
	raw(t, source.path, "DELETE FROM backends WHERE id = 'row'")
	source.takeLocalChanges()
	copied := newPath(t)
	if err := source.Backup(t.Context(), copied); err != nil {
		t.Fatal(err)
	}
	p, q := newPop(t, copied, "us"), newPop(t, newPath(t), "eu")
	put(t, q.Store, "row")
	q.takeLocalChanges()
	exchange(p, q)
	sameHeads(t, p, q)
	wantIDs(t, p.Store)
	wantIDs(t, q.Store, "row")
	if held := must(q.Quarantine(t.Context())); len(held) != 1 || held[0].Key != backend("row") {
		t.Fatalf("quarantine: %+v, want the row", held)
	}
	must(q.ReleaseNow(t.Context(), []crdt.Key{backend("row")}))
	wantEqual(t, p, q)
}

// restore replaces the file by a copy, between two starts.
func (p *pop) restore(copied string) {
	p.t.Helper()
	if err := p.Close(); err != nil {
		p.t.Fatal(err)
	}
	for _, tail := range []string{"-wal", "-shm"} {
		_ = os.Remove(p.path + tail)
	}
	if err := os.Rename(copied, p.path); err != nil {
		p.t.Fatal(err)
	}
	s, err := open(p.t.Context(), p.path, busyTimeout)
	if err != nil {
		p.t.Fatal(fmt.Errorf("%s: %w", p.life.Node, err))
	}
	p.t.Cleanup(func() { _ = s.Close() })
	p.Store = s
	p.begin()
}
