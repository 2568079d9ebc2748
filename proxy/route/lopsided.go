package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

// A backend is lopsided if it has more than twice the load of a working one of its app and region.

const (
	browserRequests = 6               // that one browser makes at a time over HTTP/1.1
	boundWaitTTL    = 3 * time.Second // for which a call of NoteBoundWait counts
)

// works reports whether the target gets its share of clients. It may be nil.
func (t *Target) works(now time.Time) bool { return t != nil && !t.Slot.is(noStandIn|hangingUp, now) }

// canRelieve reports whether the target could take clients of another one, within their region. Both may be nil.
func (t *Target) canRelieve(busy *Target, now time.Time) bool {
	return busy != nil && t.works(now) && t.Backend.App == busy.Backend.App && t.Backend.Region == busy.Backend.Region
}

// requests is connections without WebSockets and event streams. Those are known only at a backend with a hard limit.
func (t *Target) requests(o *pickOptions) float64 {
	_, streams := t.Slot.streams()
	return max(0, t.connections(o)-float64(streams.Held+streams.Free))
}

// hasTwiceTheRequests reports whether busy is lopsided beside other. The client's own requests do not count, so that
// one browser does not move itself.
func (o *pickOptions) hasTwiceTheRequests(busy, other *Target, own int) bool {
	if !other.canRelieve(busy, o.now) || o.isFull(other, nil) {
		return false
	}
	ignored := float64(max(own, browserRequests))
	return (busy.requests(o)-ignored)/busy.capacity > 2*other.requests(o)/other.capacity
}

// hasTwiceTheConnections reports whether busy is lopsided beside other, even without one of its connections.
func (o *pickOptions) hasTwiceTheConnections(busy, other *Target) bool {
	return other.canRelieve(busy, o.now) && (busy.connections(o)-1)/busy.capacity > 2*other.connections(o)/other.capacity
}

// neighbours returns the targets of the same app and region. target may be nil.
func (t *Table) neighbours(target *Target) []Target {
	if target == nil {
		return nil
	}
	if group := t.backendsOf(target.Backend.App).byRegion[target.Backend.Region]; group != nil {
		return group.targets
	}
	return nil
}

// Lopsided returns the ids of the backends in use that have more than twice the connections of another one in their region.
func (r *Router) Lopsided(now time.Time, random uint64) map[string]bool {
	t, o, ids := r.table.Load(), r.newPickOptions(nil, now, random), map[string]bool{}
	for _, slot := range r.Slots.inUse() {
		busy := t.target(slot.ID)
		for other := range sample(t.neighbours(busy), random) {
			if o.hasTwiceTheConnections(busy, other) {
				ids[slot.ID] = true
			}
		}
	}
	return ids
}

// NoteBoundWait records that a request waits long at the backend to which affinity has sent it.
func (s *Slot) NoteBoundWait(w occupancy.BoundWait) {
	latest := &s.ensureUsage().boundWait
	if old := latest.Load(); old == nil || w.At.Sub(old.At) >= time.Second {
		latest.Store(new(w))
	}
}

// Crowds returns, by service, the busiest lopsided backend at which bound requests wait. It leaves out full backends,
// whose requests spill.
func (r *Router) Crowds(now time.Time, random uint64) map[string]occupancy.Crowd {
	t, o, crowds := r.table.Load(), r.newPickOptions(nil, now, random), map[string]occupancy.Crowd{}
	for _, slot := range r.Slots.inUse() {
		busy, wait := t.target(slot.ID), slot.readUsage().boundWait.Load()
		if hasWaits := wait != nil && now.Sub(wait.At) < boundWaitTTL; !hasWaits || !busy.works(now) || o.isFull(busy, nil) {
			continue
		}
		for other := range sample(t.neighbours(busy), random) {
			c := occupancy.Crowd{BoundWait: *wait, Busy: slot.ID, Idle: other.Slot.ID, AtBusy: int(busy.requests(&o)), AtIdle: int(other.requests(&o))}
			if worst, ok := crowds[wait.Service]; o.hasTwiceTheRequests(busy, other, 0) && (!ok || c.Excess() > worst.Excess()) {
				crowds[wait.Service] = c
			}
		}
	}
	return crowds
}
