package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// Silence is no mark, so picks ignore it. A client that has got a silent backend asks here for another one.

// Silence returns whether packets reach the backend's machine.
func (s *Slot) Silence() *silence.State { return &s.ensureUsage().silence }

// MayBeGone reports whether the backend is down, or the last connect to it has failed.
func (s *Slot) MayBeGone() bool { return s.is(restarting, time.Time{}) }

// AlternativeTo returns which other backend could take a client of b. With acceptsDoubt, one that is in doubt counts too.
func (r *Router) AlternativeTo(b *mesh.Backend, q Query, acceptsDoubt bool, now time.Time) silence.Alternative {
	t := r.tableFor(q)
	works := func(other *Target) bool { return other.canReplace(b, now) && (acceptsDoubt || other.answers()) }
	for _, other := range t.equalsOf(b) {
		if works(&other) && other.FreeSlots() > 0 {
			return silence.EqualBackend
		}
	}
	for _, q.App = range t.servingApps(q) {
		if t.backendsFor(q).hasTarget(works) {
			return silence.AnyBackend
		}
	}
	return silence.NoAlternative
}

// HasOtherApp reports whether a canary or a fallback could take a client of b.
func (r *Router) HasOtherApp(b *mesh.Backend, q Query, now time.Time) bool {
	t := r.tableFor(q)
	works := func(other *Target) bool { return other.canReplace(b, now) && other.answers() }
	for _, q.App = range t.servingApps(q) {
		if q.App != b.App && t.backendsFor(q).hasTarget(works) {
			return true
		}
	}
	return false
}

// PickEqual reserves a working backend of the app and region of b, on another machine. It waits for no right and no claim.
func (r *Router) PickEqual(b *mesh.Backend, q Query, now time.Time, random uint64) Choice {
	t, o := r.tableFor(q), r.newPickOptions(nil, now, random)
	for _, other := range t.equalsOf(b) {
		if !other.canReplace(b, now) || !other.answers() {
			o.tried = append(o.tried, other.Slot)
		}
	}
	q.App, q.Waits, q.Guest, o.client.cannotQueue = b.App, false, nil, q.IsTCP
	c := r.reserveBest(t, b.App, &q, Only{Region: b.Region}, &o, findings{})
	if c.Backend != nil && c.Backend.App != b.App { // the table has just changed
		c.Slot.Release(0)
		return Choice{}
	}
	return c
}

// equalsOf returns the targets of the app and region of b.
func (t *Table) equalsOf(b *mesh.Backend) []Target {
	if p := t.backendsOf(b.App); p != nil && p.byRegion[b.Region] != nil {
		return p.byRegion[b.Region].targets
	}
	return nil
}

// canReplace reports whether the target is worth a try if the machine of b is lost.
func (t *Target) canReplace(b *mesh.Backend, now time.Time) bool {
	return !t.sharesMachine(b) && t.isWorthTrying(now)
}

// sharesMachine reports whether the target is at the address of b, or behind the same POP.
func (t *Target) sharesMachine(b *mesh.Backend) bool {
	return t.Backend.Through == b.Through && (b.Through != "" || t.Backend.Addr.Addr() == b.Addr.Addr())
}

// OnMachineOf returns the slots of the client's backends that are lost together with b.
func (r *Router) OnMachineOf(b *mesh.Backend, q Query) (slots []*Slot) {
	t := r.tableFor(q)
	for _, q.App = range t.servingApps(q) {
		t.backendsFor(q).hasTarget(func(other *Target) bool {
			if other.sharesMachine(b) {
				slots = append(slots, other.Slot)
			}
			return false
		})
	}
	return slots
}

func (t *Target) answers() bool { return t.Slot.readUsage().silence.Stage() == silence.Answers }
