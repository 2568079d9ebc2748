package route

import (
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestBoundClientKeepsItsBackend(t *testing.T) {
	a, b, bound := backend("a", "sa"), backend("b", "sa"), backend("bound", "sa", hard(10))
	with := func(bs ...mesh.Backend) *mesh.Snapshot { return snapshot("us", bs...) }
	changed := func(change func(*mesh.Backend)) mesh.Backend { c := bound; change(&c); return c }
	for _, c := range []struct {
		name  string
		then  *mesh.Snapshot
		load  int64
		after time.Duration
		query func(q *Query)
		bound bool
	}{
		{"usable", with(a, b, bound), 9, 0, nil, true},
		{"just before it expires", with(a, b, bound), 0, 10*time.Minute - 1, nil, true},
		{"expired", with(a, b, bound), 0, 10 * time.Minute, nil, false},
		{"full", with(a, b, bound), 10, 0, nil, false},
		{"draining", with(a, b, changed(draining)), 0, 0, nil, false},
		{"unhealthy", with(a, b, changed(unhealthy)), 0, 0, nil, false},
		{"deleted", with(a, b, changed(deleted)), 0, 0, nil, false},
		{"gone", with(a, b), 0, 0, nil, false},
		{"moved to another app", with(a, b, changed(app("other"))), 0, 0, nil, false},
		{"another client", with(a, b, bound), 0, 0, func(q *Query) { q.Client = netip.MustParseAddr("192.0.2.9") }, false},
		{"another app", with(a, b, bound), 0, 0, func(q *Query) { q.App = "" }, false},
		{"the same client, mapped", with(a, b, bound), 0, 0, func(q *Query) { q.Client = netip.MustParseAddr("::ffff:200.160.2.3") }, true},
		{"the same client, elsewhere", with(a, b, bound), 0, 0, func(q *Query) { q.Place = from("DE").Place }, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRouter(with(bound))
			q := from("BR")
			first := r.Pick(q, nil, noon, 1)
			r.Bind(q, first, noon)
			first.Slot.Release(0)
			r.Update(c.then, noon)
			r.load("bound", c.load)
			if c.query != nil {
				c.query(&q)
			}
			now := noon.Add(c.after)
			explained := r.Explain(q, now, 1)
			got := r.Pick(q, nil, now, 1)
			if kept := got.Backend.ID == "bound" && got.Reason == ReasonAffinity; kept != c.bound {
				t.Errorf("picked %s for %s; bound should be %v", got.Backend.ID, got.Reason, c.bound)
			}
			if explained.Chosen != got.Backend.ID || explained.Reason != got.Reason {
				t.Errorf("explained as %s for %s, picked %s for %s", explained.Chosen, explained.Reason, got.Backend.ID, got.Reason)
			}
			if want, _ := r.table.Load().regionScore(q.Place, "sa", geo.Vector{}); c.bound && got.Tier != want {
				t.Errorf("tier %d, want %d", got.Tier, want)
			}
			if want := c.load + 1; c.bound && got.Slot.Connections() != want {
				t.Errorf("%d connections, want %d", got.Slot.Connections(), want)
			}
		})
	}
}

// TestBindingFollowsTheOneThatAnswered.
func TestBindingFollowsTheOneThatAnswered(t *testing.T) {
	r := newRouter(snapshot("sa", backend("a", "sa"), backend("b", "sa")))
	q := from("BR")
	first := r.Pick(q, nil, noon, 1)
	r.Bind(q, first, noon)
	first.Slot.Release(0)
	second := r.Pick(q, []*Slot{first.Slot}, noon, 1)
	r.Bind(q, second, noon)
	second.Slot.Release(0)
	for random := range uint64(20) {
		c := r.Pick(q, nil, noon, random)
		c.Slot.Release(0)
		if c.Slot != second.Slot || c.Reason != ReasonAffinity {
			t.Fatalf("%s for %s, want %s", c.Slot.ID, c.Reason, second.Slot.ID)
		}
	}
	if r.Bindings() != 1 {
		t.Errorf("%d bindings", r.Bindings())
	}
}
