package replication

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// routineQuarantine is the time within which a quarantine empties if the clocks differ only a little.
const routineQuarantine = time.Minute

// maxClockError is the largest difference from mesh time at which a peer counts for followMajority.
const maxClockError = time.Second

// followMajority releases the quarantine if most POPs serve by its records. They took them before mesh time went back.
// It is only for a POP that does not serve yet.
func (r *Replication) followMajority(ctx context.Context) {
	if hasRoster, _ := r.stateTransfer.progress(); !hasRoster {
		return
	}
	applied, err := r.db.Store.ReleaseApproved(ctx, func(writes crdt.VersionVector) bool { return r.mostServeBy(ctx, writes) })
	if len(applied.Changed) > 0 {
		r.log.Info().Int("rows", len(applied.Changed)).Msg("released changes that are dated in the future, because most POPs serve by them")
	}
	r.onApplied("quarantine", applied)
	r.logRetry(ctx, "records in quarantine", err)
}

// mostServeBy reports whether more than half of all expected POPs, of which this one is one, serve by these writes.
func (r *Replication) mostServeBy(ctx context.Context, writes crdt.VersionVector) bool {
	isStarting := func(p poplist.POP) bool { return stateOf(p) != completeState }
	hasWrongClock := func(name string) bool { return (r.Stream(name).Offset - r.streams.Offset()).Abs() > maxClockError }
	alive := r.POPs().Alive
	serving := slices.DeleteFunc(slices.Clone(alive), isStarting)
	agreeing := slices.DeleteFunc(r.cfg.POP.ServingBy(ctx, serving, writes), hasWrongClock)
	return 2*len(agreeing) > max(r.size().POPs, len(alive)+1)
}

// releaseKeysOfSilentPOPs releases the changes to these keys once this machine's clock has reached their time.
// After all clocks were corrected, the last clocks of dead POPs can hold mesh time back. "pop forget" ends that by
// deleting their keys, so those deletes must not wait for mesh time.
func (r *Replication) releaseKeysOfSilentPOPs(ctx context.Context) error {
	now := r.streams.Time()
	if lags := now.Raw.Sub(now.Mesh) > maxClockError; !lags {
		return nil
	}
	silent := r.keysOfSilentPOPs()
	if len(silent) == 0 {
		return nil
	}
	held, err := r.db.Store.Quarantine(ctx)
	var due []crdt.Key
	for _, h := range held {
		if silent[h.Key] && h.Time.Milli() <= now.Raw.UnixMilli() {
			due = append(due, h.Key)
		}
	}
	if len(due) == 0 {
		return err
	}
	applied, err := r.db.Store.ReleaseNow(ctx, due)
	r.onApplied("quarantine", applied)
	return err
}

// keysOfSilentPOPs returns the rows in pop_keys of the expected POPs that are not heard.
func (r *Replication) keysOfSilentPOPs() map[crdt.Key]bool {
	rows := map[crdt.Key]bool{}
	for _, name := range r.knownPeers.Names() {
		if !r.streams.Heard(name) {
			rows[crdt.Key{Table: sqlite.PopKeys.Name, PK: crdt.PK(crdt.TextValue(name))}] = true
		}
	}
	return rows
}

// timeQuarantine notes since when the quarantine has not been empty.
func (r *records) timeQuarantine(ctx context.Context) {
	switch digest, err := r.store.Digest(ctx); {
	case err != nil: // the next call tries again
	case digest.Quarantined == 0:
		r.quarantinedSince.Store(nil)
	default:
		r.quarantinedSince.CompareAndSwap(nil, new(time.Now()))
	}
}

func (r *records) hasLongQuarantine() bool {
	since := r.quarantinedSince.Load()
	return since != nil && time.Since(*since) > routineQuarantine
}

// Quarantine returns the records that wait because their timestamp lies in the future.
func (r *records) Quarantine(ctx context.Context) ([]api.Quarantined, error) {
	held, err := r.store.Quarantine(ctx)
	all := []api.Quarantined{}
	for _, h := range held {
		all = append(all, api.Quarantined{Row: rowName(h.Key), Reason: h.Reason, Time: time.UnixMilli(h.Time.Milli()).UTC(), From: h.From})
	}
	return all, err
}

// Release applies the quarantined records of a row now.
func (r *records) Release(ctx context.Context, row string) (crdt.Applied, error) {
	keys, err := r.quarantined(ctx, row)
	if err != nil {
		return crdt.Applied{}, err
	}
	return r.store.ReleaseNow(ctx, keys)
}

// Drop deletes the quarantined records of a row.
func (r *records) Drop(ctx context.Context, row string) error {
	keys, err := r.quarantined(ctx, row)
	if err != nil {
		return err
	}
	_, err = r.store.Drop(ctx, keys)
	return err
}

// quarantined returns the keys of a row's quarantined records. It returns an error if there
// are none.
func (r *records) quarantined(ctx context.Context, row string) (keys []crdt.Key, err error) {
	held, err := r.store.Quarantine(ctx)
	if err != nil {
		return nil, err
	}
	for _, h := range held {
		if rowName(h.Key) == row && !slices.Contains(keys, h.Key) {
			keys = append(keys, h.Key)
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%w: no record of %q is in quarantine (row changes that wait because their timestamp is in the future)", api.ErrNotFound, row)
	}
	return keys, nil
}
