package replication

import (
	"context"
	"crypto/ed25519"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// The table ephemeral_pops says whose rows to delete, and when. Tags cannot do that, because all POPs that have
// seen them may be replaced before.

// keepEphemeralRows writes the rows of this POP if it is ephemeral: at its start, and whenever the mesh has
// cleaned up after it although it runs.
func (r *Replication) keepEphemeralRows(ctx context.Context) {
	self := r.cfg.Life.Node
	var writtenAt time.Time
	for r.cfg.Settings.Ephemeral && loops.Sleep(ctx, loops.UntilTick(ephemeralInterval)) {
		hasRows := writtenAt.After(r.comeback.returnedAt()) && r.db.KnownKeys.Contains(self)
		if hasRows || !r.hasSynced() || r.POPs().Self.State == steering.Stopping {
			continue
		}
		began := time.Now()
		err := r.write(ctx, func(tx *sqlite.Tx) error {
			return errors.Join(putKeys(tx, map[string]ed25519.PublicKey{self: r.key.Public()}), putExpiry(tx, self, nil))
		})
		if err == nil { // a disk that fails has its own warning
			writtenAt = began
		}
	}
}

// putExpiry writes a row of ephemeral_pops. expiry is in ms since 1970, or nil.
func putExpiry(tx *sqlite.Tx, name string, expiry any) error {
	return tx.Put(sqlite.EphemeralPOPs, name, map[string]any{"expires_ms": expiry})
}

// expireOwnRows allows any POP to delete the rows of this one when it has exited.
func (r *Replication) expireOwnRows(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout) // another program may hold the write lock
	defer cancel()
	expiry := r.Now().Add(handOverTimeout + exitTime).UnixMilli()
	return r.write(ctx, func(tx *sqlite.Tx) error { return putExpiry(tx, r.cfg.Life.Node, expiry) })
}

// ensureEphemeralRow adds the row of a POP that has crashed before it could write it.
func (r *Replication) ensureEphemeralRow(ctx context.Context, name string) error {
	return r.write(ctx, func(tx *sqlite.Tx) error {
		if _, found, err := tx.Get(sqlite.EphemeralPOPs, name); err != nil || found {
			return err
		}
		return putExpiry(tx, name, nil)
	})
}

// expireEphemeralRows brings ephemeral_pops up to date, and deletes the rows of the POPs whose time has come.
func (r *Replication) expireEphemeralRows(ctx context.Context) error {
	list, now := r.POPs(), r.Now()
	if len(list.Alive) == 0 || !r.Ready() {
		return nil // this may be the POP that is cut off
	}
	return r.write(ctx, func(tx *sqlite.Tx) error {
		rows, err := tx.Rows(sqlite.EphemeralPOPs)
		for _, row := range rows {
			err = errors.Join(err, r.expireRow(tx, row, list, now))
		}
		return err
	})
}

func (r *Replication) expireRow(tx *sqlite.Tx, row []any, list *poplist.List, now time.Time) error {
	name, _ := row[0].(string)
	expiry, expires := sqlite.EphemeralPOPs.Value(row, "expires_ms").(int64)
	p, _ := list.Get(name)
	switch {
	case name == "": // another program has written the row
	case p.Alive && !p.Ephemeral: // it has turned the setting off, or was rolled back
		_, err := tx.Delete(sqlite.EphemeralPOPs, name)
		return err
	case p.Alive && expires && p.State != steering.Stopping:
		return putExpiry(tx, name, nil)
	case list.Knows(name): // it is neither lost nor forgotten
	case !expires:
		return putExpiry(tx, name, now.Add(r.knownPeers.Retention).UnixMilli())
	case now.UnixMilli() >= expiry:
		return r.forgetter.deleteRows(tx, []string{name})
	}
	return nil
}
