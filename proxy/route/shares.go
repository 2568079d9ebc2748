package route

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/shares"
)

// This file connects package shares with picks and reports.

// byShares is the counter of a POP that divides a limit with all others, or has no peers.
type byShares struct{}

func (byShares) ceiling(t *Target, now time.Time) int64 {
	s, x := t.Slot, t.Slot.used.estimate.shares
	if x.Unheard.IsAwaited(now) && !t.isCountedAtPOP { // before the exchange is read, which a round sets first
		return 0
	}
	return x.Ceiling(&s.readUsage().share, s.ID, shares.Counts{Limit: t.hardLimit, Own: s.Connections(), OfPeers: s.peerConnections.Load()})
}

func (c byShares) take(t *Target, w waiter) bool {
	c.noteUnqueued(t, w)
	return t.Slot.reserve(min(t.limit(w.retention), c.ceiling(t, w.now)))
}

func (byShares) prospect(t *Target, now time.Time) prospect {
	switch own := t.Slot.Connections(); {
	case !t.Slot.used.estimate.shares.Divides(now):
		return nobodyToAsk
	case own >= t.limit(1):
		return noRoom
	case t.Slot.readUsage().share.CanRiseAbove(own):
		return likely
	}
	return unlikely
}

func (c byShares) ask(t *Target, w waiter) {
	c.noteUnqueued(t, w)
	t.Slot.ensureUsage().share.Miss()
	t.Slot.markUsed()
	t.Slot.used.estimate.wakeReporter()
}

func (byShares) noteUnqueued(t *Target, w waiter) {
	if w.cannotQueue && t.Slot.used.estimate.shares.Divides(w.now) {
		t.Slot.ensureUsage().share.NoteUnqueued(w.now)
	}
}

// renewClaims begins the round of package shares for the next report.
func (r *reporting) renewClaims(rep *Reporter, table *Table, now time.Time) *shares.Division {
	e, snap := r.estimate, table.Snapshot
	e.mu.Lock()
	defer e.mu.Unlock()
	view := shares.View{Self: snap.Self.Node, Divides: rep.sender.IsFullMesh && !e.slots.strict, Sender: &rep.sender, SlotsPerClient: e.openRetention}
	d := e.shares.Begin(view, now)
	if leasing := &e.slots.used.leasing; !e.slots.strict {
		leasing.wakeIf(leasing.scope.Follow(d.POPs(), now))
	}
	slots := append(r.reportable(&rep.sender), table.regionalSlots()...)
	for _, id := range d.Wanted() {
		if s := e.slots.find(id); s != nil {
			slots = append(slots, s)
		}
	}
	for _, s := range slots {
		backend := shares.Backend{ID: s.ID, Share: &s.ensureUsage().share, Slots: sharedSlot{s}}
		if b, ok := snap.Backend(s.ID); ok {
			backend.App, backend.Region, backend.Limit = b.App, b.Region, b.HardLimit
		}
		d.Add(backend)
	}
	e.measureHomesLocked(&rep.homes, table, d, now)
	d.Claim(rep.homes.Measured(), slices.DeleteFunc(e.waitlist.Apps(), table.isOnlyLeased))
	return d
}

// Unheard returns the peers whose first reports this process waits for.
func (e *estimate) Unheard() *shares.Unheard { return &e.shares.Unheard }

// shareRouter implements shares.Router.
type shareRouter struct{ slots *Slots }

func (r shareRouter) Share(backend string) *shares.Share {
	if s := r.slots.find(backend); s != nil {
		return &s.ensureUsage().share
	}
	return nil
}

// sharedSlot implements shares.Slots.
type sharedSlot struct{ *Slot }

func (s sharedSlot) Rate() float64 { return float64(s.readUsage().recent.rate) }
func (s sharedSlot) Usage() shares.Usage {
	return shares.Usage{Open: s.Connections(), Opened: s.opens.Load(), OfPeers: s.peerConnections.Load()}
}
