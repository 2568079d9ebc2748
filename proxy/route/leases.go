package route

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
)

// A POP that does not divide a hard limit with all others gets its ceiling from a lender. Package leases does the
// lending, and this file connects it with picks and reports.

// manySlots is Target.appSlots of an app whose limits a full mesh always divides.
const manySlots = leases.AllApps - 1

// leasing decides which apps get their slots from a lender, and has the exchange that asks for them. Picks read it without a lock.
type leasing struct {
	scope    leases.Scope
	exchange *leases.Exchange
}

// wakeIf makes the leases follow a change of the scope, the backends or the POPs.
func (l *leasing) wakeIf(hasChanged bool) {
	if hasChanged && l.exchange != nil {
		l.exchange.Wake()
	}
}

// wake is wakeIf if any app may be leased.
func (l *leasing) wake() { l.wakeIf(l.scope.Below() > 0) }

// countSlots returns Target.appSlots for an app. It reads only rows, so that all POPs agree.
// Guests need divided limits, so an app that takes them counts as having many slots.
func (t *Table) countSlots(app string, settings appSettings) int32 {
	if settings.isRegional {
		return manySlots
	}
	var slots int64
	for b := range t.Snapshot.Backends.OfApp(app) {
		if b.Routable() {
			slots = min(slots+b.HardLimit, manySlots)
		}
	}
	return int32(slots)
}

// isLeased reports whether this POP gets its slots at the target from a lender.
func (t *Target) isLeased() bool {
	return t.hardLimit > 0 && int64(t.appSlots) < t.Slot.used.leasing.scope.Below() && !t.isCountedAtPOP && !t.strict
}

// isOnlyLeased reports whether a lease alone keeps the target's limit, and no share does. The target may be nil.
func (t *Target) isOnlyLeased() bool {
	if t == nil || !t.isLeased() {
		return false
	}
	used := t.Slot.used
	return int64(t.appSlots) < used.leasing.scope.SharedFrom() || used.estimate.shares.Peers() == 0
}

// isOnlyLeased reports whether leases alone keep the limits of an app.
func (t *Table) isOnlyLeased(app string) bool { return t.hasTarget(app, (*Target).isOnlyLeased) }

// isBackendLeased reports whether this POP gets the slots of a backend from a lender.
func (t *Table) isBackendLeased(id string) bool {
	target := t.target(id)
	return target != nil && target.isLeased()
}

// lease returns the lease of a backend for reading only.
func (s *Slot) lease() *leases.Lease { return &s.readUsage().lease }

// limit is Target.limit for a search. Old counts of other POPs must not block a lease, because the lender knows better.
func (o *pickOptions) limit(t *Target) int64 {
	if t.isLeased() && o.purpose == toConnect {
		return t.limit(0)
	}
	return t.limit(o.retention)
}

// byLeases is the counter of a POP that gets its slots from a lender.
type byLeases struct{}

func (byLeases) ceiling(t *Target, _ time.Time) int64 { return t.Slot.lease().Ceiling() }

func (byLeases) take(t *Target, _ waiter) bool { return t.takeLeased(unlimited) }

// takeLeased reserves a slot within the lease and a further ceiling. The POP wants a lease even if the client goes on to
// another backend. Otherwise the leases would decide the balance.
func (t *Target) takeLeased(ceiling int64) bool {
	lease := &t.Slot.ensureUsage().lease
	if lease.Want() {
		t.Slot.markUsed()
		t.Slot.used.leasing.exchange.WakeIfIdle()
	}
	if !t.Slot.reserve(min(t.limit(0), lease.Ceiling(), ceiling)) {
		return false
	}
	if wasGivenBack := t.Slot.Connections() > lease.Ceiling(); wasGivenBack {
		t.Slot.Release(0)
		return false
	}
	return true
}

func (byLeases) prospect(t *Target, now time.Time) prospect {
	switch own := t.Slot.Connections(); {
	case own >= t.limit(0) || t.Slot.lease().IsFull(now):
		return noRoom
	case own < t.limit(1):
		return likely
	}
	return unlikely
}

func (byLeases) ask(t *Target, _ waiter) {
	lease := &t.Slot.ensureUsage().lease
	lease.Want()
	t.Slot.markUsed()
	if lease.Miss() {
		t.Slot.used.leasing.exchange.Wake()
	}
}

// byBoth is the counter of a POP that moves an app between shares and leases.
type byBoth struct{}

func (byBoth) ceiling(t *Target, now time.Time) int64 {
	return min(byLeases{}.ceiling(t, now), byShares{}.ceiling(t, now))
}

func (byBoth) take(t *Target, w waiter) bool { return t.takeLeased(byShares{}.ceiling(t, w.now)) }

func (byBoth) prospect(t *Target, now time.Time) prospect {
	return min(byLeases{}.prospect(t, now), max(byShares{}.prospect(t, now), noRoom))
}

func (byBoth) ask(t *Target, w waiter) {
	byLeases{}.ask(t, w)
	byShares{}.ask(t, w)
}

// borrower gives package leases its view of the router.
type borrower struct {
	slots    *Slots
	table    tableView
	estimate *estimate

	needs leaseNeeds // only RenewLeases uses it
}

// LeasesDue returns a channel that has a value if RenewLeases should be called early. It is for one receiver.
func (b *borrower) LeasesDue() <-chan struct{} { return b.slots.used.leasing.exchange.Due() }

// WakeLeases makes LeasesDue have a value if any limit may be leased. Call it when the POPs have changed.
func (b *borrower) WakeLeases() { b.slots.used.leasing.wake() }

// ReceiveLeases applies the message of another POP.
func (b *borrower) ReceiveLeases(from string, m leases.Message, now time.Time) {
	b.slots.used.leasing.exchange.Receive(from, m, now)
}

// RenewLeases is leases.Exchange.Renew, and gives new slots to the queues. peers are the live POPs that can lend. It is for one goroutine.
func (b *borrower) RenewLeases(incarnation uint64, peers []leases.Candidate, now time.Time) ([]leases.Outgoing, time.Time) {
	t, leasing := b.table.Load(), &b.slots.used.leasing
	b.needs.update(t, leasing.scope.Below(), len(peers))
	self := leases.Candidate{Name: t.Snapshot.Self.Node, Region: string(t.Snapshot.Self.Region)}
	view := leases.View{Self: self, Incarnation: incarnation, Peers: peers, Regions: b.needs.regions, Likely: b.needs.likely}
	for _, s := range b.slots.inUse() {
		hasClients := s.lease().TakeWant() || s.Connections() > 0
		if hasClients && t.isBackendLeased(s.ID) {
			view.InUse = append(view.InUse, s.ID)
		}
	}
	messages, next := leasing.exchange.Renew(view, now)
	if leasing.exchange.TakeRise() {
		b.estimate.waitlist.ServeNow()
	}
	return messages, next
}

// leaseRouter implements leases.Router.
type leaseRouter struct{ *borrower }

func (r leaseRouter) Backend(id string) (leases.Backend, bool) {
	t := r.table.Load().target(id)
	if t == nil || t.hardLimit == 0 {
		return leases.Backend{}, false
	}
	return leases.Backend{Region: string(t.Backend.Region), Limit: max(t.meshLimit, 1), IsLeased: t.isLeased(), Slots: leasedSlot{t.Slot}}, true
}

func (r leaseRouter) Beside(id string, l *leases.Ledger) (n int64) {
	if s := r.slots.find(id); s != nil {
		n = l.Uncounted(r.table.Load().Snapshot.Self.Node, 0, s.Connections()) // the ledger has no earlier process of this POP
	}
	r.estimate.mu.Lock()
	defer r.estimate.mu.Unlock()
	for p := range r.estimate.peers.Current() {
		if count := p.Counts[id]; count > 0 {
			n += l.Uncounted(p.Name, p.Incarnation, count)
		}
	}
	return n
}

func (r leaseRouter) IsLost(pop string) bool {
	r.estimate.mu.Lock()
	defer r.estimate.mu.Unlock()
	p := r.estimate.peers.Get(pop)
	return p != nil && p.IsExpired
}

// leasedSlot implements leases.Slots.
type leasedSlot struct{ *Slot }

func (s leasedSlot) Lease() *leases.Lease { return &s.ensureUsage().lease }
func (s leasedSlot) Usage() leases.Usage {
	return leases.Usage{Open: s.Connections(), Opened: s.opens.Load()}
}

// explainLease adds the lender to an explanation, if a client of the chosen backend would wait for it.
func (t *Table) explainLease(e *Explanation) {
	target := t.target(e.Chosen)
	if target != nil && target.isLeased() && target.Slot.Connections() >= target.Slot.lease().Ceiling() && !target.isFullInMesh() {
		e.Lender = target.Slot.used.leasing.exchange.Lender(string(target.Backend.Region))
	}
}

// leaseSentence returns the wait for a lender in words, or "".
func (e *Explanation) leaseSentence() string {
	if e.Lender == "" {
		return ""
	}
	return fmt.Sprintf(" This POP holds no free slot at %s, so the client first waits for one. POP %s is the lender.", e.Chosen, e.Lender)
}
