package replication

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
)

// comebackTime is the longest time from the first connection of a POP to the end of its snapshot.
const comebackTime = time.Minute

// comebackStore is a store that notices that this POP was forgotten, and keeps its drain then.
//
// It looks at the records of the POP's key before they are stored. The table would not show the delete, because a
// peer writes the key again as soon as the POP connects.
type comebackStore struct {
	gossip.Store
	r                *Replication
	keyRow, drainRow crdt.Key

	mu         sync.Mutex
	lastDelete crdt.Stamp // of keyRow, as received
	lastWrite  time.Time  // of keyRow by another POP, in mesh time
	returned   time.Time
}

func newComebackStore(r *Replication) *comebackStore {
	self := crdt.PK(crdt.TextValue(r.cfg.Life.Node))
	return &comebackStore{Store: r.db.Store, r: r,
		keyRow: crdt.Key{Table: sqlite.PopKeys.Name, PK: self}, drainRow: crdt.Key{Table: sqlite.PopMaintenance.Name, PK: self}}
}

// Apply implements gossip.Store.
func (s *comebackStore) Apply(ctx context.Context, peer string, d crdt.Delta) (a crdt.Applied, err error) {
	i := slices.IndexFunc(d.Records, func(rec crdt.Record) bool { return rec.Key == s.keyRow })
	if i < 0 {
		return s.Store.Apply(ctx, peer, d)
	}
	key := d.Records[i]
	heads := s.r.WithRetired(ctx, s.r.streams.Heads(), retirement.Owners(key))
	lastDelete, _ := s.lastChanges()
	isNewDelete := key.Dead.Compare(lastDelete) > 0 && !heads.Covered(key.Dead)
	err = s.storeChanges(ctx, isNewDelete, func() (err error) {
		a, err = s.Store.Apply(ctx, peer, d)
		return err
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if isNewDelete && err == nil {
		s.lastDelete = key.Dead
	}
	if write := key.Newest(); !heads.Covered(write) {
		s.lastWrite = time.UnixMilli(write.Time.Milli())
	}
	return a, err
}

// Purge implements gossip.Store. The peer no longer has the deletes, so a forgotten POP finds its key missing or
// just written. A POP that joins also writes all keys, so an older write counts only if a drain is at stake.
// After a partition of more than a day, a POP can wrongly conclude that it was forgotten. It then warns, and keeps
// a drain that was ended in its absence.
func (s *comebackStore) Purge(ctx context.Context, peer crdt.VersionVector, has func(crdt.Key) bool) (purged int, err error) {
	_, lastWrite := s.lastChanges()
	isNewPOP := s.r.cfg.Life.Epoch == 0 && time.Since(s.r.cfg.Started) < comebackTime
	isJustWritten := s.r.Now().Sub(lastWrite) < comebackTime
	losesDrain := !lastWrite.IsZero() && s.r.isDrained() && !has(s.drainRow)
	looksForgotten := !has(s.keyRow) || isJustWritten || losesDrain
	wasDeleted := !isNewPOP && looksForgotten
	err = s.storeChanges(ctx, wasDeleted, func() (err error) {
		purged, err = s.Store.Purge(ctx, peer, has)
		return err
	})
	return purged, err
}

// storeChanges calls store. If that deletes this POP's key, it first renews the drain, so that the POP is never
// ready in between. A new machine that has taken a forgotten name has another key, and inherits nothing.
func (s *comebackStore) storeChanges(ctx context.Context, deletesKey bool, store func() error) error {
	r := s.r
	if !deletesKey || !r.db.KnownKeys.Matches(r.cfg.Life.Node, r.key.Public()) {
		return store()
	}
	if err := r.write(ctx, r.renewDrain); err != nil {
		return err
	}
	if err := store(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.returned) > comebackTime {
		r.log.Warn().Bool("drained", r.isDrained()).Msg(`this POP was forgotten, and is back in the mesh; to remove it, run "edgeproxy pop leave" here`)
	}
	s.returned = time.Now()
	return nil
}

func (s *comebackStore) lastChanges() (lastDelete crdt.Stamp, lastWrite time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastDelete, s.lastWrite
}

// returnedAt returns when this POP last learned that it was forgotten, or the zero time.
func (s *comebackStore) returnedAt() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.returned
}

func (r *Replication) isDrained() bool {
	_, drained := r.db.Router.Snapshot().MaintenanceOf(r.cfg.Life.Node, r.Now())
	return drained
}

// renewDrain gives this POP's row of pop_maintenance a new timestamp, if there is one.
func (r *Replication) renewDrain(tx *sqlite.Tx) error {
	self, table := r.cfg.Life.Node, sqlite.PopMaintenance
	row, found, err := tx.Get(table, self)
	if err != nil || !found {
		return err
	}
	_, err = tx.Delete(table, self)
	return errors.Join(err, tx.Put(table, self, map[string]any{"until": table.Value(row, "until")}))
}
