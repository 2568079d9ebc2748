package registry

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
)

// Registrations without a backend are deleted after this time, because the backend may
// still arrive. The POP that received the last heartbeat deletes them first.
const orphanAfter, peersOrphanAfter = 5 * time.Second, 30 * time.Second

// deleteExpired deletes backends whose heartbeats stopped long ago. Those that cannot be deleted are
// tried again after the next evaluation.
func (r *Registry) deleteExpired(ctx context.Context) {
	r.mu.Lock()
	deletables := r.deletables[:min(len(r.deletables), maxBatch)]
	r.deletables = nil
	r.mu.Unlock()
	deleted := r.deleteBackends(ctx, deletables, r.unchanged)
	for _, id := range deleted {
		r.log.Info().Str("backend", id).Msg("registered backend deleted: no heartbeat for ten times its TTL")
	}
	r.cfg.Counts.Deleted.Add(uint64(len(deleted)))
}

// deleteBackends deletes all rows of the given backends in one transaction, except those for which
// check returns false. It returns the ids of the deleted backends, which are none if there was an
// error. A row that another POP writes at the same time stays, as a static backend.
func (r *Registry) deleteBackends(ctx context.Context, backends []expiry.Deletable, check func(*sqlite.Tx, expiry.Deletable) (bool, error)) (deleted []string) {
	if len(backends) == 0 {
		return nil
	}
	err := r.store.Write(byPOP(ctx), func(tx *sqlite.Tx) error {
		for _, b := range backends {
			ok, err := check(tx, b)
			if err != nil {
				return err
			}
			if !ok {
				continue
			}
			if err := deleteBackend(tx, b.ID); err != nil {
				return err
			}
			deleted = append(deleted, b.ID)
		}
		return nil
	})
	if err != nil {
		return nil
	}
	r.loader.Signal()
	return deleted
}

// unchanged reports whether the row is still the one that was evaluated, and this POP
// received no heartbeat since.
func (r *Registry) unchanged(tx *sqlite.Tx, d expiry.Deletable) (bool, error) {
	row, found, err := tx.Get(sqlite.Registrations, d.ID)
	if err != nil || !found {
		return false, err
	}
	_, reg, err := mesh.ParseRegistration(row)
	if err != nil || reg.POP != d.POP || !reg.Heartbeat.Equal(d.Heartbeat) {
		return false, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.heartbeats[d.ID].at.UnixMilli() <= reg.LastSign().UnixMilli(), nil
}

// SetOrphans sets the registrations that have no backend, each with the POP that received its last
// heartbeat. Call it after each read of the tables.
func (r *Registry) SetOrphans(orphans map[string]string) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	next := make(map[string]time.Time, len(orphans))
	for id, pop := range orphans {
		due := now.Add(peersOrphanAfter)
		if pop == r.cfg.Self {
			due = now.Add(orphanAfter)
		}
		if old, known := r.orphans[id]; known && old.Before(due) {
			due = old
		}
		next[id] = due
	}
	r.orphans = next
}

// deleteOrphans deletes registrations whose backend was deleted.
func (r *Registry) deleteOrphans(ctx context.Context) {
	var due []expiry.Deletable
	r.mu.Lock()
	for id, at := range r.orphans {
		if time.Now().After(at) && len(due) < maxBatch {
			due = append(due, expiry.Deletable{ID: id})
		}
	}
	r.mu.Unlock()
	if len(due) > 0 && r.replication.Ready() {
		r.deleteBackends(ctx, due, isOrphan)
	}
}

// isOrphan reports whether there is no backend for a registration.
func isOrphan(tx *sqlite.Tx, d expiry.Deletable) (bool, error) {
	_, exists, err := tx.Get(sqlite.Backends, d.ID)
	return !exists, err
}
