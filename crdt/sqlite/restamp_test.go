package sqlite

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	hour     = 3_600_000
	year2262 = 9_223_372_036_855 // the maximum of 64 bits of nanoseconds
)

// newLonelyPop returns a POP that has not heard another one, with a clock that is wrong by
// off.
func newLonelyPop(t *testing.T, off int64) (p *pop, meets func(now int64)) {
	heard, now := false, wall()+off
	p = &pop{Store: openStore(t, newPath(t)), t: t, life: Life{Node: "sa"}, now: func() int64 { return now }}
	p.heard = func() bool { return heard }
	p.span = func() int64 { // the difference of the two clocks
		if heard && off < 2*hour {
			return off
		}
		return 0
	}
	p.begin()
	return p, func(mesh int64) { now, heard = mesh, true }
}

// TestRestamp: writes by a clock that was ahead get new timestamps when the POP hears its
// first peer, in the original order, across restarts and epochs.
func TestRestamp(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for name, off := range map[string]int64{"an hour": hour, "2262": year2262 - wall()} {
		t.Run(name, func(t *testing.T) {
			p, meets := newLonelyPop(t, off)
			for i := range 300 {
				raw(t, p.path, fmt.Sprintf("INSERT INTO backends (id, weight) VALUES ('row-%d', 1)", i))
				if i%100 == 0 {
					p.takeLocalChanges()
				}
			}
			raw(t, p.path, "DELETE FROM backends WHERE id = 'row-7'; UPDATE backends SET weight = 2 WHERE id = 'row-8'")
			p.takeLocalChanges()
			p.life.Clean = false // as after kill -9
			p.begin()
			raw(t, p.path, "UPDATE backends SET port = 3 WHERE id = 'row-8'")
			p.takeLocalChanges()

			q := newPop(t, newPath(t), "us")
			meets(wall())
			q.now = p.now // the same mesh time, however slow the machine is
			if a := q.pull(p, 300); a.Held > 0 || len(a.Refused) > 0 {
				t.Fatalf("%d kept apart, %v", a.Held, a.Refused)
			}
			wantEqual(t, p, q)
			sameHeads(t, p, q)
			rec := p.record("row-8")
			if id, port, weight := rec.Cell("app").Stamp, rec.Cell("port").Stamp, rec.Cell("weight").Stamp; id.Compare(weight) >= 0 || weight.Compare(port) >= 0 {
				t.Errorf("the order is lost: %v, %v, %v", id, weight, port)
			}
			if rec := p.record("row-7"); rec.Live() {
				t.Errorf("what was deleted lives: %+v", rec)
			}
			// The next writes, by this POP and by another, get later timestamps at once.
			raw(t, p.path, "UPDATE backends SET weight = 9 WHERE id = 'row-8'")
			q.pull(p, 1<<20)
			raw(t, q.path, "UPDATE backends SET weight = 10 WHERE id = 'row-8'")
			q.takeLocalChanges()
			if a := p.pull(q, 1<<20); a.Held > 0 || p.record("row-8").Cell("weight").Value != crdt.IntValue(10) {
				t.Errorf("%d kept apart, %+v", a.Held, p.record("row-8"))
			}
			wantEqual(t, p, q)
		})
	}
}

// TestTimeGoesBack: if mesh time goes back, all POPs can still write rows with later
// timestamps, and the history of these writes does not wait either.
func TestTimeGoesBack(t *testing.T) {
	needs.Slow(t)
	now := wall() + hour
	p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
	for _, each := range []*pop{p, q} {
		each.now, each.history = func() int64 { return now }, true
		each.begin()
	}
	put(t, p.Store, "row", "other")
	p.takeLocalChanges()
	q.pull(p, 1<<20)
	now -= hour
	for i := range 20 {
		from, to := p, q
		if i%2 == 0 {
			from, to = q, p
		}
		raw(t, from.path, fmt.Sprintf("UPDATE backends SET weight = %d WHERE id = 'row'", i+2), "INSERT INTO backends (id) VALUES ('new-"+fmt.Sprint(i)+"')")
		from.takeLocalChanges()
		raw(t, from.path, fmt.Sprintf("UPDATE backends SET weight = %d WHERE id = 'other'", i+2))
		from.takeLocalChanges()
		if a := to.pull(from, 1<<20); a.Held > 0 {
			t.Fatalf("write %d waits", i)
		}
		if got := to.record("row").Cell("weight").Value; got != crdt.IntValue(int64(i+2)) {
			t.Fatalf("write %d: %v", i, got)
		}
	}
	wantEqual(t, p, q)
	if at := p.record("new-19").Latest(); at > crdt.At(now+maxAhead) {
		t.Errorf("a new row is stamped %v at %d", at, now)
	}
}

// TestSpan: timestamps within Span are merged.
func TestSpan(t *testing.T) {
	p, q, r := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us"), newPop(t, newPath(t), "eu")
	put(t, p.Store, "row")
	p.takeLocalChanges()
	q.now = func() int64 { return wall() - hour }
	r.now, r.span = q.now, func() int64 { return hour }
	r.begin()
	if a := q.pull(p, 1<<20); a.Held != 1 {
		t.Errorf("%d wait without a span, want 1", a.Held)
	}
	if a := r.pull(p, 1<<20); a.Held != 0 {
		t.Errorf("%d wait", a.Held)
	}
	raw(t, r.path, "UPDATE backends SET weight = 3 WHERE id = 'row'")
	r.takeLocalChanges()
	if a := p.pull(r, 1<<20); a.Held > 0 || p.record("row").Cell("weight").Value != crdt.IntValue(3) {
		t.Errorf("the later write waits: %+v", p.record("row"))
	}
}
