package gossip

import (
	"context"
	"fmt"
	"maps"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// localHeads holds the heads of this POP's store, so that they are known without reading them.
// Writes that are published during a read are added to its result. Guarded by Replicator.mu.
type localHeads struct {
	heads     crdt.VersionVector // of the store at the last read, raised by the writes published since
	version   uint64             // changes whenever heads does
	horizon   crdt.VersionVector // up to which the store has purged tombstones
	published []crdt.Range       // during a read
	reading   bool               // between beginRead and endRead
	stale     bool               // heads may differ from the store's
}

// publish adds local writes. It returns false if earlier writes are missing: then the heads are
// stale.
func (l *localHeads) publish(ranges []crdt.Range) (complete bool) {
	complete = true
	for _, r := range ranges {
		if l.heads.Cover(r) {
			l.version++
		} else if l.heads[r.Origin] < r.To {
			l.stale, complete = true, false
		}
	}
	if l.reading {
		l.published = append(l.published, ranges...)
	}
	return complete
}

// beginRead must be called before the store's heads are read.
func (l *localHeads) beginRead() { l.reading, l.stale, l.published = true, false, nil }

// endRead stores the heads and the horizon that were read. It reports whether the heads have
// changed, and whether the store has lost writes that it had before.
func (l *localHeads) endRead(heads, horizon crdt.VersionVector) (changed, lost bool) {
	if heads == nil {
		heads = crdt.VersionVector{}
	}
	for _, r := range l.published {
		heads.Cover(r)
	}
	changed, lost = !maps.Equal(l.heads, heads), !heads.Covers(l.heads)
	l.heads, l.horizon, l.reading = heads, horizon, false
	l.version++
	return changed, lost
}

// refreshHeads reads the heads and the horizon of the store and has changed heads
// announced. If the store has less than before, because an older file replaced its database, it
// schedules pulls of the missing writes. One refresh runs at a time; other calls wait.
func (m *Replicator) refreshHeads(ctx context.Context) error {
	select {
	case m.refreshSlot <- struct{}{}:
		defer func() { <-m.refreshSlot }()
	case <-ctx.Done():
		return ctx.Err()
	}
	m.mu.Lock()
	m.local.beginRead()
	m.mu.Unlock()
	heads, err := m.cfg.Store.Heads(ctx)
	var horizon crdt.VersionVector
	if err == nil {
		horizon, err = m.cfg.Store.Horizon(ctx)
	}
	m.mu.Lock()
	if err != nil {
		m.local.reading = false
		m.mu.Unlock()
		return fmt.Errorf("cannot read the replication state from the database: %w", err)
	}
	before := m.local.heads
	changed, lost := m.local.endRead(heads, horizon)
	if lost {
		m.unconfirmed.removeLost(m.local.heads)
		m.schedulePullsLocked()
	}
	if changed {
		m.announceChangesLocked(before, lost)
	}
	m.mu.Unlock()
	return nil
}

// Heads returns a copy of the heads that the store is known to have. It does not wait for the
// store.
func (m *Replicator) Heads() crdt.VersionVector {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.local.heads.Clone()
}

// Replaced makes the Replicator read the store's heads again. Call it if another database file has
// replaced the store's, which may have fewer records.
func (m *Replicator) Replaced() { m.markHeadsStale() }

// markHeadsStale makes Run read the store's heads again.
func (m *Replicator) markHeadsStale() {
	m.mu.Lock()
	m.local.stale = true
	m.mu.Unlock()
	loops.Wake(m.wakeup)
}

func (m *Replicator) areHeadsStale() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.local.stale
}

// headsAndHorizon returns copies of this POP's heads and horizon.
func (m *Replicator) headsAndHorizon() (heads, horizon crdt.VersionVector) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.local.heads.Clone(), m.local.horizon.Clone()
}
