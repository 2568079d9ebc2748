package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// overloads knows the backends that lose clients although they are below their hard limits.
type overloads interface {
	// OverloadedFor returns for how long that has been so, or 0.
	OverloadedFor(b *mesh.Backend, now time.Time) time.Duration
}

// WatchOverloads makes bound requests leave overloaded backends. Call it before the first pick.
func (r *Router) WatchOverloads(o overloads) { r.overloads = o }

func (r *Router) overloadedFor(t *Target, now time.Time) time.Duration {
	if r.overloads == nil {
		return 0
	}
	return r.overloads.OverloadedFor(t.Backend, now)
}

// pickIdle picks another backend of the bound one's app that is not overloaded, and was not full lately.
func (r *Router) pickIdle(t *Table, q Query, bound *Target, now time.Time, random uint64) (_ Choice, ok bool) {
	busy := []*Slot{bound.Slot}
	for other := range t.targetsWithShare(q.App) {
		if other.Slot.readUsage().full.WasFull(now) || r.overloadedFor(other, now) > 0 {
			busy = append(busy, other.Slot)
		}
	}
	o, service := r.newPickOptions(busy, now, random), q.App
	q.App = bound.Backend.App // never a fallback
	c := r.reserveBest(t, service, &q, Only{}, &o, findings{})
	return c, c.Backend != nil
}
