package route

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
)

// slowStart is the time for which a backend that came back gets less than its share.
const slowStart = 10 * time.Second

// quotaPlan distributes the connections that the whole mesh is about to open over some targets,
// and gives this POP a quota on each. It covers one window of the estimate, which depends on the
// age of the other POPs' reports. All targets are filled up to the same load for their capacity
// (water-filling).
type quotaPlan struct {
	targets []Target
	quotas  []targetQuota // one for each target; nil until the plan is first computed, so read arrivals before
	demands []*demand
	usable  []int // indices of the targets that take connections; guarded by estimate.mu
	bins    []bin // of the usable targets; guarded by estimate.mu

	version     atomic.Int64 // of the estimate from which the plan was made
	arrivals    atomicFloat  // connections that the mesh opens during the window
	admitted    atomicFloat  // share of the arrivals for which there is room
	utilization atomicFloat  // connections / hard limits
	peerOpens   atomicFloat  // recent connections of the other POPs for each one of this POP
}

// targetQuota is one target's part of a plan. Picks read it while the next plan is
// written: a mix of two successive plans is as good as either.
type targetQuota struct {
	quota       atomicFloat  // connections that this POP may open on the target during the window
	room        atomicFloat  // connections that this POP may have with the target at all
	opened      atomicFloat  // connections opened during the window when the plan was made
	jitter      atomicFloat  // random, so that POPs with the same data do not choose the same target
	opensBefore atomic.Int64 // Slot.opens when the plan was made

	redrawAt time.Time // when jitter changes; guarded by estimate.mu
}

func newQuotaPlan(groups ...*regionGroup) *quotaPlan {
	p := &quotaPlan{}
	for _, g := range groups {
		if len(groups) == 1 {
			p.targets = g.targets
		} else {
			p.targets = append(p.targets, g.targets...)
		}
		p.demands = append(p.demands, g.demand)
	}
	p.version.Store(-1)
	return p
}

// prepareLocked computes the plan from the current estimate.
func (p *quotaPlan) prepareLocked(o *pickOptions) {
	est, now := o.estimate, o.now
	retention, window := est.retention.Load(), est.window.Load()
	if p.quotas == nil { // most plans of a table are never used
		p.quotas, p.usable = make([]targetQuota, len(p.targets)), make([]int, 0, len(p.targets))
	}
	p.usable = p.usable[:0]
	for i := range p.targets {
		if !o.unavailable(p.targets[i].Slot) {
			p.usable = append(p.usable, i)
		}
	}
	ownRate, peerRate := 0.0, 0.0
	for _, d := range p.demands {
		surge := 1.0
		if d.fastRate > 2*d.slowRate && d.slowRate > 0 {
			surge = min(maxSurge, float64(d.fastRate/d.slowRate))
		}
		ownRate += float64(d.fastRate)
		peerRate += d.peerRate * surge
	}
	share := 1.0
	if ownRate+peerRate > 0 {
		share = ownRate / (ownRate + peerRate)
	}
	room, connections, hard := 0.0, 0.0, 0.0
	for _, i := range p.usable {
		t := &p.targets[i]
		connections += float64(t.Slot.Connections() + t.Slot.peerConnections.Load())
		if t.hardLimit == 0 {
			room, hard = math.Inf(1), math.Inf(1)
			continue
		}
		room += float64(t.meshLimit) - t.knownLoad(retention)
		hard += float64(t.meshLimit)
	}
	arrivals := (ownRate + peerRate) * window * est.openRetention
	level, admitted := math.Inf(1), 1.0
	if arrivals >= room {
		admitted = max(0, room) / arrivals
	} else if arrivals >= 1 {
		level = p.fillLevel(arrivals, retention, now)
	}
	for _, i := range p.usable {
		p.quotas[i].update(&p.targets[i], level, share, retention, now)
		if quota := &p.quotas[i]; !now.Before(quota.redrawAt) {
			r := hashes.Mix(uint64(now.UnixNano()) ^ uint64(i)<<32)
			quota.jitter.Store(float64(r>>11) / (1 << 53))
			quota.redrawAt = now.Add(time.Duration(window * (0.5 + float64(hashes.Mix(r)>>11)/(1<<53)) * 1e9))
		}
	}
	p.arrivals.Store(arrivals)
	p.admitted.Store(admitted)
	p.utilization.Store(connections / hard)
	p.peerOpens.Store((1 - share) / max(share, 0.01))
	p.version.Store(est.version.Load())
	est.extendPauseLocked(len(p.targets))
}

// renew updates the estimate and computes the plan before it is due. It returns false if the pause
// after the last update is not over, or if the estimate is locked.
func (p *quotaPlan) renew(o *pickOptions) bool {
	if !o.mu.TryLock() {
		return false
	}
	defer o.mu.Unlock()
	if !o.refreshLocked(o.now) {
		return false
	}
	p.prepareLocked(o)
	return true
}

// knownLoad returns the estimated number of open connections that all POPs know of.
func (t *Target) knownLoad(retention float64) float64 {
	recent := &t.Slot.readUsage().recent
	return max(0, retention*(float64(t.Slot.Connections())-recent.opened+recent.closedOld+float64(t.Slot.peerConnections.Load())))
}

// update computes the quota of a target that is filled up to the level. Share is this
// POP's part of the mesh's arrivals.
func (q *targetQuota) update(t *Target, level, share, retention float64, now time.Time) {
	limit := level*t.capacityAt(now) - float64(t.Slot.freeStreams.Load())
	if t.hardLimit > 0 {
		limit = min(limit, float64(t.meshLimit))
	}
	recent := &t.Slot.readUsage().recent
	older := float64(t.Slot.Connections()) - recent.opened + recent.closedOld
	q.quota.Store(share*max(0, limit-t.knownLoad(retention)) + recent.closedOld - (1-retention)*older)
	q.room.Store(limit - retention*float64(t.Slot.peerConnections.Load()))
	q.opened.Store(recent.opened)
	q.opensBefore.Store(t.Slot.opens.Load())
}

// bin is a target while fillLevel distributes arrivals.
type bin struct {
	load, capacity, limit float64 // limit is infinite if there is none
}

// roomBelow returns how many arrivals fit below the level:
// max(0, min(level·capacity, limit) - load). It does not use the built-in min and max,
// because their checks for NaN would take most of the time here.
func (b *bin) roomBelow(level float64) float64 {
	limit := level * b.capacity
	if limit > b.limit {
		limit = b.limit
	}
	if limit > b.load {
		return limit - b.load
	}
	return 0
}

// fillLevel returns the level (connections/capacity) up to which the arrivals fill the targets.
func (p *quotaPlan) fillLevel(arrivals, retention float64, now time.Time) float64 {
	p.bins = slices.Grow(p.bins[:0], len(p.usable))
	high := 0.0
	for _, i := range p.usable {
		t := &p.targets[i]
		streams := float64(t.Slot.freeStreams.Load()) // they are load, but leave the limit to others
		b := bin{t.knownLoad(retention) + streams, t.capacityAt(now), math.Inf(1)}
		high = max(high, (b.load+arrivals)/b.capacity)
		if t.hardLimit > 0 {
			b.limit = float64(t.meshLimit) + streams
			high = max(high, b.limit/b.capacity)
		}
		p.bins = append(p.bins, b)
	}
	low := 0.0
	for range 40 {
		middle, sum := (low+high)/2, 0.0
		for i := range p.bins {
			sum += p.bins[i].roomBelow(middle)
		}
		if sum < arrivals {
			low = middle
			continue
		}
		if high = middle; sum < arrivals+0.01+arrivals/10_000 {
			break // close enough
		}
	}
	return high
}
