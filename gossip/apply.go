package gossip

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	retryPullAfter   = time.Second      // after the store has returned an error
	warnInterval     = 10 * time.Second // between two messages on one subject about one peer
	maxLoggedRecords = 5                // in one message
)

// runApplier stores what peers send until ctx ends. No other goroutine does this.
func (m *Replicator) runApplier(ctx context.Context) {
	ctx = loops.WithProgress(ctx, &m.Applying)
	var pace pacer
	for m.applier.await(ctx) {
		m.applier.span.Begin(time.Now())
		m.gather(ctx, &pace)
		m.Applying.Begin()
		streams, waiting := m.applier.take()
		began := time.Now()
		m.applyInboxes(ctx, streams)
		pace.stored(time.Since(began), len(m.applier.wakeup) > 0)
		m.applier.span.End(time.Now())
		m.Applying.End()
		if ctx.Err() != nil {
			return
		}
		for _, applied := range waiting {
			close(applied)
		}
	}
}

// applyInbox stores the items of one peer in their order.
func (m *Replicator) applyInbox(ctx context.Context, s *stream, items []inboxItem) {
	for len(items) > 0 && ctx.Err() == nil {
		if items[0].pulled != nil {
			m.finishPull(ctx, s, *items[0].pulled)
			items = items[1:]
			continue
		}
		n := 1
		for n < len(items) && items[n].pulled == nil && items[n].repair == items[0].repair {
			n++
		}
		m.applyDeltas(ctx, peerDeltas{s, items[:n]})
		items = items[n:]
	}
}

// peerDeltas are consecutive deltas of one peer.
type peerDeltas struct {
	from  *stream
	items []inboxItem
}

// hasRow reports whether the deltas have a record with this key.
func (p peerDeltas) hasRow(key crdt.Key) bool {
	return slices.ContainsFunc(p.items, func(i inboxItem) bool {
		return slices.ContainsFunc(i.delta.Records, func(r crdt.Record) bool { return r.Key == key })
	})
}

// applyDeltas stores deltas in a single call of Store.Apply. If that succeeds, it reports the result to
// Config.Applied and forwards what had to wait for that.
func (m *Replicator) applyDeltas(ctx context.Context, batch ...peerDeltas) {
	defer m.forgetReceived(batch...)
	for _, p := range batch {
		p.from.decideOnPostponing(ctx)
	}
	peer, d := m.combine(batch)
	applied, err := m.cfg.Store.Apply(ctx, peer, d)
	if err != nil {
		for _, p := range batch {
			m.handleApplyError(ctx, p.from, err)
		}
		return
	}
	m.applier.err.Store(nil)
	applied.Refused = m.countApplied(batch, applied)
	if m.cfg.Applied != nil {
		m.cfg.Applied(peer, applied)
	}
	if len(d.Ranges) > 0 {
		if err := m.refreshHeads(ctx); err != nil {
			m.markHeadsStale()
		}
	}
	m.forwardStored(batch)
}

// combine returns the deltas as one, with the name of their peer or "" if there are several.
func (m *Replicator) combine(batch []peerDeltas) (peer string, d crdt.Delta) {
	d = crdt.Delta{Declared: batch[0].from.declaredTables(), Repair: batch[0].items[0].repair, Atomic: true}
	for _, p := range batch {
		d.MayBeOfOtherMesh = d.MayBeOfOtherMesh || p.from.maySendOtherMesh()
		for _, i := range p.items {
			records, ranges := m.usablePart(p.from, i)
			d.Records, d.Ranges = append(d.Records, records...), append(d.Ranges, ranges...)
			d.Atomic = d.Atomic && i.delta.Atomic
		}
	}
	if len(batch) == 1 {
		return batch[0].from.node, d
	}
	sortRanges(d.Ranges) // one peer's range may continue that of a later one
	return "", d
}

// countApplied counts and logs the result for each peer. It returns all refused records: those of the
// store, and those that could not be decoded.
func (m *Replicator) countApplied(batch []peerDeltas, applied crdt.Applied) (all []crdt.Refusal) {
	for _, p := range batch {
		var refused []crdt.Refusal
		for _, i := range p.items {
			refused = append(refused, i.refused...)
			p.from.peer.traffic.recordsIn.Add(uint64(len(i.delta.Records)))
		}
		all = append(all, refused...)
		for _, f := range applied.Refused {
			if len(batch) == 1 || p.hasRow(f.Key) {
				refused = append(refused, f)
			}
		}
		m.logApplied(p.from, crdt.Applied{Changed: applied.Changed, Refused: refused}, p.items[0].repair)
	}
	return append(all, applied.Refused...)
}

// Unable returns why the store does not take records from peers, or "" if it does or no
// connected peer has any that failed. Failed records are pulled again every second.
func (m *Replicator) Unable() string {
	why := m.applier.err.Load()
	if why == nil {
		return ""
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.peers {
		if p.stream != nil && p.stream.pulls.gap {
			return *why
		}
	}
	return ""
}

// Lag returns an upper estimate of the delay between receiving and storing records. It is
// twice the time that the current batch has taken, because what arrived meanwhile will take
// as long. It grows while a disk hangs without returning errors.
func (m *Replicator) Lag() time.Duration { return 2 * m.applier.span.Takes(time.Now()) }

// usablePart returns the records of item i that can be stored now, and the ranges that may then move heads.
func (m *Replicator) usablePart(s *stream, i inboxItem) ([]crdt.Record, []crdt.Range) {
	m.mu.Lock()
	defer m.mu.Unlock()
	records := i.delta.Records
	if i.pull != 0 && s.pulls.active != nil && s.pulls.active.postpones {
		records = s.pulls.active.postpone(i.delta)
	}
	return records, s.pulls.usableRanges(i, m.cfg.QueueKeys, time.Now())
}

// handleApplyError handles an error of Store.Apply: it schedules a pull of the lost records. Until
// that pull is complete, ranges from this peer do not move heads.
func (m *Replicator) handleApplyError(ctx context.Context, s *stream, err error) {
	if ctx.Err() != nil {
		return
	}
	m.stats.applyErrors.Add(1)
	if !errors.Is(err, retirement.ErrDamaged) { // the store still takes the records of current peers
		m.applier.err.Store(new(err.Error()))
	}
	m.mu.Lock()
	s.pulls.fail()
	s.schedulePullLocked(time.Now().Add(retryPullAfter))
	m.mu.Unlock()
	if m.mayLog(s.peer, "store") {
		m.log.Error().Err(err).Str("peer", s.node).Msg("cannot store row changes from another POP, requesting them again")
	}
}

// logApplied counts and logs the records that the store refused, and those that a repair changed.
func (m *Replicator) logApplied(s *stream, a crdt.Applied, repair bool) {
	if n := len(a.Refused); n > 0 {
		m.stats.recordsRefused.Add(uint64(n))
		if m.mayLog(s.peer, "refused") {
			var names []string
			for _, f := range a.Refused[:min(n, maxLoggedRecords)] {
				names = append(names, f.Error())
			}
			m.log.Warn().Str("peer", s.node).Int("records", n).Strs("refused", names).Msg("rejected records (row changes) from another POP")
		}
	}
	if n := len(a.Changed); repair && n > 0 {
		m.stats.repairs.Add(uint64(n))
		if m.mayLog(s.peer, "repaired") {
			var names []string
			for _, rec := range a.Changed[:min(n, maxLoggedRecords)] {
				names = append(names, rec.Key.String())
			}
			m.log.Warn().Str("peer", s.node).Int("records", n).Strs("repaired", names).Msg("damaged rows in this POP's database were repaired with copies from another POP")
		}
	}
}

// mayLog reports whether a message about this subject and peer may be logged now. It returns
// true at most once per warnInterval, so that a peer cannot fill the log.
func (m *Replicator) mayLog(p *peer, about string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.warnings == nil {
		p.warnings = map[string]*loops.Throttle{}
	}
	if p.warnings[about] == nil {
		p.warnings[about] = new(loops.Throttle)
	}
	return p.warnings[about].Allow(time.Now(), warnInterval)
}
