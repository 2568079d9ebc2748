package registry

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/registry/expiry"
)

// The other POPs take each report of this one as a heartbeat of its backends. So it writes when it can no longer vouch
// for one. It sets only silent_ms, because any other column could undo a later heartbeat at a POP that is cut off.

// silentBackends returns the backends whose silence must be written, as many as fit into a transaction.
func (r *Registry) silentBackends() (ids []string) {
	if !r.replication.Ready() {
		return nil
	}
	snap, now := r.router.Snapshot(), r.replication.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for b := range snap.Where(mesh.Registered) {
		if _, isDue := r.silenceLocked(b.ID, b.Registration, now); isDue && len(ids) < maxBatch {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// cannotVouch reports whether the other POPs must not take this POP's reports for heartbeats.
func (r *Registry) cannotVouch() bool {
	isVouchedFor := func(b *mesh.Backend) bool { return b.Registration.POP == r.cfg.Self && !b.Registration.IsSilent() }
	return r.ReplicationProblem() != "" || !r.replication.Ready() && mesh.Any(r.router.Snapshot().Where(mesh.Registered), isVouchedFor)
}

// silenceLocked returns since when a backend has sent no heartbeat, and whether its row must say so. That is after two
// thirds of its TTL: an agent has missed a heartbeat by then, and the rest is for the way to the other POPs.
func (r *Registry) silenceLocked(id string, reg *mesh.Registration, now time.Time) (since time.Time, isDue bool) {
	if reg.POP != r.cfg.Self || reg.IsSilent() || expiry.InFuture(reg.Heartbeat, now) {
		return since, false
	}
	last := slices.MaxFunc([]time.Time{reg.Heartbeat, r.heartbeats[id].at}, time.Time.Compare)
	switch started := now.Add(-time.Since(r.started)); {
	case last.Before(started): // the backend may have ended with the previous process
		return started, true
	case expiry.InFuture(last, now): // mesh time was set back
		return slices.MaxFunc([]time.Time{reg.Heartbeat, now}, time.Time.Compare), true
	}
	return last, now.Sub(last) > reg.TTL*2/3
}

// writeSilence writes that the heartbeats of these backends have stopped, unless one has arrived meanwhile.
func (r *Registry) writeSilence(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	defer r.loader.Signal()
	err := r.store.Write(byPOP(ctx), func(tx *sqlite.Tx) error {
		for _, id := range ids {
			if err := r.putSilence(tx, id); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	return nil
}

func (r *Registry) putSilence(tx *sqlite.Tx, id string) error {
	row, found, err := tx.Get(sqlite.Registrations, id)
	if err != nil || !found {
		return err
	}
	_, reg, invalid := mesh.ParseRegistration(row)
	now := r.replication.Now()
	r.mu.Lock()
	since, isDue := r.silenceLocked(id, &reg, now)
	r.mu.Unlock()
	if invalid != nil || !isDue {
		return nil
	}
	return tx.Put(sqlite.Registrations, id, map[string]any{"silent_ms": since.UnixMilli()})
}
