package replication

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

const (
	releaseInterval      = 500 * time.Millisecond // for quarantined records whose time may have come, and for POPs that were forgotten
	keyReleaseInterval   = 5 * time.Second        // for releaseKeysOfSilentPOPs, which may read the whole quarantine
	checkInterval        = time.Minute            // for triggers, rows against their records, and deletes that every POP has seen
	checkDelayPerRow     = 30 * time.Millisecond  // for each row above maxOftenChecked: a thousandth of a core
	damagedCheckInterval = 5 * time.Second        // while other POPs have records that are damaged here
)

// maxOftenChecked is the largest number of rows of backends and certificates that are compared with their records at each checkInterval.
const maxOftenChecked = 10_000

// runMaintenance does the periodic tasks until ctx ends. The first check comes at once,
// because a row may have been damaged while the POP was off.
func (r *Replication) runMaintenance(ctx context.Context) {
	release, check := loops.NewTicker(releaseInterval), time.NewTimer(0)
	defer release.Stop()
	defer check.Stop()
	var keysReleasedAt, nextRowCheck time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-release.C:
			r.forgetter.Follow(r.Membership.pool)
			r.logRetry(ctx, "rows of expelled POPs", r.expulsion.CleanUp(ctx))
			r.records.timeQuarantine(ctx)
			if r.timeUnknown() || r.isPaused() { // a release would make records of local writes, and so would the check
				continue
			}
			applied, err := r.db.Store.Release(ctx)
			r.onApplied("quarantine", applied)
			r.logRetry(ctx, "records in quarantine", err)
			if err == nil { // otherwise it would log the same fault again
				r.logRetry(ctx, "ID of the cluster key", r.db.Store.UpdateMeshID(ctx))
			}
			if time.Since(keysReleasedAt) >= keyReleaseInterval {
				r.logRetry(ctx, "keys of silent POPs", r.releaseKeysOfSilentPOPs(ctx))
				keysReleasedAt = time.Now()
			}
		case <-check.C:
			if r.timeUnknown() || r.isPaused() {
				check.Reset(releaseInterval)
				continue
			}
			next := checkInterval
			if time.Now().Before(nextRowCheck) {
				r.logRetry(ctx, "check of the triggers", r.records.CheckTriggers(ctx))
			} else {
				next, nextRowCheck = r.checkRows(ctx)
			}
			r.logRetry(ctx, "collect deletes", r.collectTombstones(ctx))
			r.logRetry(ctx, "rows of ephemeral POPs", r.expireEphemeralRows(ctx))
			r.retireOrigins(ctx)
			r.trimHistory(ctx)
			r.deleteEndedRules(ctx)
			r.trimMarks(ctx)
			check.Reset(next)
		}
	}
}

// checkRows compares the rows with their records. It returns the time until the next check. Checks before sparesRowsUntil
// look only at the triggers.
func (r *Replication) checkRows(ctx context.Context) (next time.Duration, sparesRowsUntil time.Time) {
	found, err := r.records.Check(ctx)
	r.logRetry(ctx, "minute check", err)
	if len(found.Restored) > 0 {
		r.db.Loader.Signal()
	}
	if len(found.Damaged) > 0 && r.expectsPeers() {
		r.streams.Compare(ctx)
		return damagedCheckInterval, time.Time{}
	}
	if err != nil {
		return checkInterval, time.Time{}
	}
	snap := r.db.Router.Snapshot()
	return checkInterval, time.Now().Add(rowCheckDelay(snap.Backends.Len(), snap.Certs.Len(), len(r.POPs().Peers)+1))
}

// rowCheckDelay returns the least time between two checks of the rows. A certificate has two rows, and one for each POP's copy of its key.
func rowCheckDelay(backends, certs, pops int) time.Duration {
	rows := backends + certs*(2+pops)
	return time.Duration(max(rows-maxOftenChecked, 0)) * checkDelayPerRow
}

func (r *Replication) logRetry(ctx context.Context, task string, err error) {
	if err != nil && ctx.Err() == nil {
		r.log.Warn().Str("what", task).Err(err).Msg("a periodic task failed, retrying later")
	}
}

// trimHistory deletes the oldest changes if there are too many.
func (r *Replication) trimHistory(ctx context.Context) {
	known := map[string]bool{}
	for _, name := range r.knownPeers.Names() {
		known[name] = true
	}
	r.logRetry(ctx, "history", r.db.Store.TrimChanges(ctx, func(pop string) bool { return !known[pop] }))
}

// deleteEndedRules deletes rules that ended some time ago. Only the first of the live POPs does so.
func (r *Replication) deleteEndedRules(ctx context.Context) {
	if firstLivePOP(r.POPs()) != r.cfg.Life.Node {
		return
	}
	err := meshwide.DeleteEndedRules(ctx, r.db.Store, r.db.Router.Snapshot().ClientRules, r.Now())
	r.logRetry(ctx, "client rules that have ended", err)
}

// trimMarks deletes the marks of apps that are long gone.
func (r *Replication) trimMarks(ctx context.Context) {
	if !shouldTrim(r.POPs(), r.cfg.Life.Node, r.db.Router.Snapshot().MarkCount) {
		return
	}
	trim := func(tx *sqlite.Tx) error { return defaultapps.Trim(tx, r.Now()) }
	r.logRetry(ctx, "marks of apps that are gone", r.db.Store.Write(history.WithAuthor(ctx, history.Author{Via: history.ViaPOP}), trim))
}

// shouldTrim reports whether there are too many marks, all POPs are live, and self is the first of them.
func shouldTrim(pops *poplist.List, self string, marks int) bool {
	isAnyAbsent := len(pops.Alive) < len(pops.Peers)+len(pops.Missing)
	return marks > defaultapps.KeptMarks && !isAnyAbsent && firstLivePOP(pops) == self
}
