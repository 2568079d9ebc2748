package route

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// This file gathers the facts from which affinity.Choose decides.

// maxLateness is the age of a binding up to which its clients wait for a backend that this POP lacks. That may never come,
// so another backend serves them afterwards. The key stays all the same.
const maxLateness = time.Minute

// awaitedNews is the Choice.Awaits of clients that wait for a binding or its backend. So the queue lets others pass them.
var awaitedNews = new(Slot)

// KeySource gets the bindings of the other POPs.
type KeySource interface {
	// AwaitsSessions reports whether this POP has yet to get them, and may still wait for them.
	AwaitsSessions() bool
}

// SetKeySource lets clients with an unknown key wait while source does. Call it before the first pick.
func (r *Router) SetKeySource(source KeySource) { r.keySource = source }

// choose decides for a key without a working backend, and reports whether any backend works.
func (k *keySearch) choose() (d affinity.Decision, hasWorking bool) {
	f := affinity.Facts{Hash: k.key.Hash, Remembered: k.remembered(), LacksNews: k.awaitsTable() || k.awaitsBackend()}
	if k.bound != "" {
		row := rowOf(k.table.Snapshot, k.bound)
		f.HasLost = !k.skipsFull && k.asked.Key != 0 // an address seldom comes to two POPs at once, so it stays near
		if row != nil {
			f.Lost = affinity.Backend{ID: k.bound, Region: string(row.Region), Capacity: row.Capacity()}
			f.HasFailed = !isTakenOut(row)
		}
	}
	f.Candidates, hasWorking = k.appendCandidates(make([]affinity.Candidate, 0, 16))
	return affinity.Choose(f), hasWorking
}

// appendCandidates appends the backends that can take the key. Only a new key looks at their load.
func (k *keySearch) appendCandidates(all []affinity.Candidate) (_ []affinity.Candidate, hasWorking bool) {
	p := k.table.backendsFor(k.query)
	if p == nil {
		return nil, false
	}
	k.options.trustDownBefore = p.trustDownBefore.Load()
	isNew, place := k.bound == "" && k.keys.Keeps(k.key.Service), k.table.placeOf(&k.query)
	for _, g := range p.groups {
		_, distance := k.table.regionScore(place, g.region, g.position)
		usual := math.Inf(1)
		if isNew {
			usual = k.connectionsPerCapacity(g)
		}
		all = slices.Grow(all, len(g.targets))
		for i := range g.targets {
			t := &g.targets[i]
			if !k.options.mayUse(t) {
				continue
			}
			hasWorking = true
			if (isNew || k.skipsFull) && t.isFullInMesh() {
				continue
			}
			all = append(all, affinity.Candidate{
				Backend:  affinity.Backend{ID: t.Backend.ID, Region: string(g.region), Capacity: t.capacity},
				Distance: distance, IsCrowded: t.connections(&k.options) > loadFactor*usual*t.capacity+loadMargin,
			})
		}
	}
	return all, hasWorking
}

// connectionsPerCapacity returns the mean load of a region's working backends.
func (k *keySearch) connectionsPerCapacity(g *regionGroup) float64 {
	var connections, capacity float64
	for i := range g.targets {
		if t := &g.targets[i]; k.options.mayUse(t) {
			connections, capacity = connections+t.connections(&k.options), capacity+t.capacity
		}
	}
	return connections / cmp.Or(capacity, 1)
}

// isFullInMesh reports whether all POPs together have reached the hard limit, whatever the share of this one is.
func (t *Target) isFullInMesh() bool { return t.Slot.Connections() >= t.limit(1) }

// remembered returns the backend that the affinity cookie names for a key without a binding, or "" if that does not work.
// If the service keeps no bindings, only the hash decides.
func (k *keySearch) remembered() string {
	if k.bound != "" || !k.keys.Keeps(k.key.Service) {
		return ""
	}
	target := k.table.tokenTarget(k.asked.App, k.asked.KeyToken, k.options.now)
	if target == nil || wasTried(target.Slot, k.options.tried) {
		return ""
	}
	return target.Backend.ID
}

// awaitsTable reports whether the key may have a binding that this process has yet to get: from the other POPs if it
// starts, or from its successor in an upgrade.
func (k *keySearch) awaitsTable() bool {
	mayWait := k.bound == "" && !k.asked.SkipsNews && k.source != nil && k.keys.Keeps(k.key.Service)
	return mayWait && (k.source.AwaitsSessions() || k.keys.AwaitsLookup(k.key, k.options.now))
}

// awaitsBackend reports whether the client waits for its key's backend, whose row, address or first verdict is late
// at this POP. A client whose wait is over takes another backend.
func (k *keySearch) awaitsBackend() bool {
	if k.bound == "" || k.isOverdue || k.asked.SkipsNews || k.asked.IsTCP && k.asked.NoQueue {
		return false
	}
	lacksVerdict := k.table.withheld.Get(k.bound) == Unchecked && !k.router.Slots.Get(k.bound).health.IsDown()
	since := max(k.boundAt, k.router.removals.knownSince())
	return (lacksVerdict || k.isBackendLate()) && k.options.now.UnixMilli()-since < maxLateness.Milliseconds()
}

// AwaitsKeyBackend reports whether a client's key is bound to a backend that this POP has yet to get.
func (r *Router) AwaitsKeyBackend(q Query, now time.Time) bool {
	k := r.findKey(q, now)
	return k != nil && k.awaitsBackend()
}

// isBackendLate reports whether this POP lacks the key's backend, and does not know that it has gone. Bindings
// travel in memory, so they overtake rows and DNS.
func (k *keySearch) isBackendLate() bool {
	snap, removals := k.table.Snapshot, &k.router.removals
	if _, exists := snap.Backend(k.bound); exists || removals.has(k.bound, k.boundAt) {
		return false
	}
	row := rowOf(snap, k.bound)
	if row != nil && isTakenOut(row) {
		return false
	}
	return row != nil && awaitsAddress(snap, row) || k.boundAt >= removals.knownSince()
}

// awaitsAddress reports whether this POP has yet to get an answer for the name of a row, from DNS or from other POPs.
func awaitsAddress(snap *mesh.Snapshot, row *mesh.Backend) bool {
	_, why, isLeftOut := snap.LeftOut(row.ID)
	lacksAnswer := !isLeftOut || strings.HasSuffix(why, mesh.BeingResolved) || strings.HasSuffix(why, mesh.LookupFailed)
	return !row.Addr.IsValid() && lacksAnswer
}

// rowOf returns the row of a backend, also if this POP lacks its address, or nil. For a replica that has gone, it returns another one.
func rowOf(snap *mesh.Snapshot, id string) *mesh.Backend {
	if b, ok := snap.Backend(id); ok {
		return b
	}
	if row, _, isReplica := mesh.ParseReplicaID(id); isReplica {
		id = row
	}
	if b, ok := mesh.SampleBackend(snap, id); ok {
		return b
	}
	b, _, _ := snap.LeftOut(id)
	return b
}

// isTakenOut reports whether a backend is drained, disabled or removed.
func isTakenOut(b *mesh.Backend) bool { return b.Draining || !b.Healthy || b.Deleted }
