package replication

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip"
)

// transfer is a sync that is too large for one transaction. Until it is complete, the database can have
// a backend without the options that guard it.
type transfer struct {
	heads    crdt.VersionVector // of the sender; it is complete when this POP has them
	storedAt time.Time          // of the last part; zero while one is being stored
}

// watchedStore is a store that notices transfers.
type watchedStore struct {
	gossip.Store
	r *Replication
}

// Apply implements gossip.Store.
func (s watchedStore) Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error) {
	if d.Atomic || d.Repair || len(d.Records) == 0 {
		return s.Store.Apply(ctx, peer, d)
	}
	var heads crdt.VersionVector
	for _, p := range s.r.streams.Peers() {
		if p.Node == peer {
			heads = p.Heads
		}
	}
	s.r.transfer.Store(&transfer{heads: heads})
	defer func() { s.r.transfer.Store(&transfer{heads, time.Now()}) }()
	if err := os.WriteFile(s.r.partialFile(), nil, 0o600); err != nil {
		return crdt.Applied{}, fmt.Errorf("cannot record that rows arrive in parts: %w", err)
	}
	return s.Store.Apply(ctx, peer, d)
}

// partialFile returns the name of a file that exists during a transfer, so that the next process knows of it.
func (r *Replication) partialFile() string { return r.cfg.Settings.DBPath + ".partial" }

// Partial implements snapshot.Replication. A transfer that has stopped counts for syncTimeout, because
// a POP that serves must follow further changes.
func (r *Replication) Partial() bool {
	t := r.transfer.Load()
	if t == nil {
		return false
	}
	complete := r.streams.Heads().Covers(t.heads)
	if t.storedAt.IsZero() || !complete && time.Since(t.storedAt) < syncTimeout {
		return true
	}
	if r.transfer.CompareAndSwap(t, nil) && (complete || len(r.Waiting()) == 0) {
		_ = os.Remove(r.partialFile()) // if it stays, the next start needs a peer
	}
	return r.transfer.Load() != nil
}
