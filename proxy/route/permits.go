package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/permits"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// This file connects package permits with the picks of an old process, and with the slots of its successor.

// Retire fixes this process's shares of the hard limits, until its successor answers an Ask. Call it when the process has
// exchanged its last report before an upgrade.
func (l *limits) Retire(now time.Time) {
	if l.estimate == nil {
		return // a zero Router has no shares
	}
	t, e := l.table.Load(), l.estimate
	e.mu.Lock()
	defer e.mu.Unlock()
	names := e.peers.Names()
	if peers := max(int64(len(names)), e.shares.Peers()); peers > 0 {
		for target := range t.limitedTargets() {
			isUnused := target.Slot.usage.Load() == nil && target.Slot.peerConnections.Load() == 0
			if !isUnused || target.hardLimit <= peers { // otherwise its equal share is right, and needs no memory
				target.fixCeiling(peers+1, e.retention.Load(), now)
			}
		}
		e.shares.Stop(peers)
	}
	e.homes.Freeze()
	for _, name := range names { // their counts would soon be wrong, and keep clients from free slots
		e.removePeerLocked(name)
	}
	e.expirePeersLocked(now)
	l.slots.used.permits.Retire(now)
}

// fixCeiling sets the ceiling that a retired process keeps. A lender that no longer hears of a lease lends its reserve to
// other POPs. So of that reserve the process keeps only an equal share, and at most a fifth of the limit.
func (t *Target) fixCeiling(pops int64, retention float64, now time.Time) {
	u, ceiling := t.Slot.ensureUsage(), t.meshCounter().ceiling(t, now)
	switch {
	case t.isLeased():
		u.lease.Freeze(min(ceiling, t.Slot.Connections()+max(t.hardLimit/max(pops, 5), 1)))
	case t.isCountedAtPOP: // the backend's POP refuses what is too much
		u.share.Retire(t.limit(retention), t.hardLimit)
	default:
		u.share.Retire(min(ceiling, t.limit(retention)), t.hardLimit/pops)
	}
}

// AsksDue returns a channel that has a value if AskSuccessor should be called early. Call it after Retire.
func (l *limits) AsksDue() <-chan struct{} { return l.slots.used.permits.Due() }

// AskSuccessor is permits.Process.Ask for all backends.
func (l *limits) AskSuccessor(isGone bool, now time.Time) permits.Ask {
	var backends []permits.InUse
	for _, s := range l.slots.inUse() {
		backends = append(backends, permits.InUse{ID: s.ID, Open: s.Connections(), Permits: &s.ensureUsage().permits})
	}
	return l.slots.used.permits.Ask(backends, isGone, now)
}

// TakePermits applies the successor's answer, and gives new permits to the queues. It must not run beside AskSuccessor.
func (l *limits) TakePermits(a permits.Answer, now time.Time) {
	ofBackend := func(id string) *permits.Backend { return &l.slots.Get(id).ensureUsage().permits }
	hasNews := l.slots.used.permits.Apply(a, ofBackend, now)
	for id := range a.Granted {
		l.slots.Get(id).markUsed()
	}
	if hasNews {
		l.estimate.waitlist.ServeNow()
	}
}

// GrantPermits takes slots for the waiting clients of an old process, and asks for those that this POP lacks. The caller
// gives each slot back with Slots.Inherit.
func (l *limits) GrantPermits(ask permits.Ask, now time.Time) permits.Answer {
	answer := permits.Answer{Seq: ask.Seq, Granted: map[string]int64{}}
	// No report shows the queue of the old process. So this POP must keep a slot in reserve, as for TCP clients.
	client := waiter{now: now, retention: l.estimate.retention.Load(), cannotQueue: true}
	for id, wanted := range ask.Wanted {
		granted, isFull := l.grantAt(id, min(wanted, maxPermits), client)
		if granted > 0 {
			answer.Granted[id] = granted
		}
		if isFull {
			answer.Full = append(answer.Full, id)
		}
	}
	if len(answer.Granted) > 0 {
		l.estimate.wakeReporter()
	}
	return answer
}

// maxPermits is the number of permits for one backend in an answer.
const maxPermits = 1024

func (l *limits) grantAt(id string, wanted int64, client waiter) (granted int64, isFull bool) {
	target, counter := l.targetForOlder(id)
	for granted < wanted && target.takeFrom(counter, client) {
		granted++
	}
	if granted == wanted {
		return granted, false
	}
	target.Slot.ensureUsage().permits.Owe(client.now)
	for range wanted - granted {
		counter.ask(target, client)
	}
	return granted, counter.prospect(target, client.now) != likely
}

// targetForOlder returns a target and its counter, even if the backend has been drained or removed since the upgrade. The old
// process may know no other one. Such a backend has no lender, but shares follow from its row alone.
func (l *limits) targetForOlder(id string) (*Target, counter) {
	table := l.table.Load()
	if target := table.target(id); target != nil && target.hardLimit > 0 {
		return target, target.counter()
	}
	target := &Target{Slot: l.estimate.slotFor(id), hardLimit: reports.MaxConnections}
	if b, exists := table.Snapshot.Backend(id); exists && b.HardLimit > 0 {
		target.hardLimit = b.HardLimit
	}
	target.meshLimit = target.hardLimit
	return target, byShares{}
}

// isOwedToOlder reports whether the next free slot of the target is for a client of an old process, which has waited longer.
func (t *Target) isOwedToOlder(now time.Time) bool { return t.Slot.readUsage().permits.IsOwed(now) }

// byPermits is the counter of a process after Retire.
type byPermits struct{}

func (byPermits) ceiling(t *Target, now time.Time) (n int64) {
	process, backend := &t.Slot.used.permits, &t.Slot.readUsage().permits
	switch {
	case process.KeepsShare():
		n = t.meshCounter().ceiling(t, now)
	case !process.IsAlone():
		return t.Slot.Connections() + backend.Unused()
	}
	if process.IsAlone() {
		return max(n, backend.LoneCeiling())
	}
	return n
}

func (c byPermits) take(t *Target, w waiter) bool {
	if process := &t.Slot.used.permits; process.KeepsShare() || process.IsAlone() {
		return t.Slot.reserve(min(t.limit(0), c.ceiling(t, w.now)))
	}
	backend := &t.Slot.ensureUsage().permits
	if backend.Unused() == 0 || !t.Slot.reserve(t.limit(0)) {
		return false
	}
	if !backend.Take() {
		t.Slot.Release(0)
		return false
	}
	return true
}

func (byPermits) prospect(t *Target, now time.Time) prospect {
	isFull := t.Slot.Connections() >= t.limit(0) || t.Slot.readUsage().permits.IsFull(now)
	if isFull || t.Slot.used.permits.IsAlone() {
		return noRoom
	}
	return likely
}

func (byPermits) ask(t *Target, _ waiter) {
	t.Slot.ensureUsage().permits.Miss()
	t.Slot.markUsed()
	t.Slot.used.permits.Wake()
}
