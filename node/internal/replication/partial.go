package replication

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip"
)

// transfer is a sync that is too large for one transaction. Until it is complete, the database can have
// a backend without the options that guard it.
type transfer struct {
	heads     crdt.VersionVector // of the senders; it is complete when this POP has them
	storing   bool               // a part is being stored
	changedAt time.Time          // when a part last changed a row; a sync that fails again and again changes none
}

// withPart returns the transfer while a part from a sender with these heads is being stored. t may be nil.
func (t *transfer) withPart(heads crdt.VersionVector) transfer {
	next := transfer{heads: crdt.VersionVector{}, storing: true}
	if t != nil {
		next.heads, next.changedAt = t.heads.Clone(), t.changedAt
	}
	for origin, head := range heads {
		next.heads[origin] = max(next.heads[origin], head)
	}
	return next
}

// afterPart returns the transfer after the store has returned this result.
func (t transfer) afterPart(a crdt.Applied, now time.Time) *transfer {
	if t.storing = false; len(a.Changed) > 0 {
		t.changedAt = now
	}
	return &t
}

// isActive reports whether routing must wait for further parts. A transfer that has stopped counts for
// syncTimeout, because a POP that serves must follow other changes.
func (t *transfer) isActive(own crdt.VersionVector, now time.Time) bool {
	return t.storing || !own.Covers(t.heads) && now.Sub(t.changedAt) < syncTimeout
}

// isWithdrawn reports whether no further part can come, because no peer has more than this POP. A sender gives up
// heads if it corrects its timestamps. peers must be all other POPs.
func (t *transfer) isWithdrawn(own crdt.VersionVector, peers []gossip.PeerStatus) bool {
	return !t.storing && !slices.ContainsFunc(peers, func(p gossip.PeerStatus) bool { return !own.Covers(p.Heads) })
}

// watchedStore is a store that notices transfers.
type watchedStore struct {
	gossip.Store
	r *Replication
}

// Apply implements gossip.Store.
func (s watchedStore) Apply(ctx context.Context, peer string, d crdt.Delta) (a crdt.Applied, err error) {
	if len(d.Ranges) > 0 {
		defer s.leaveOutRetired(ctx)
	}
	if d.Atomic || d.Repair || len(d.Records) == 0 {
		return s.Store.Apply(ctx, peer, d)
	}
	var heads crdt.VersionVector
	for _, p := range s.r.streams.Peers() {
		if p.Node == peer {
			heads = p.Heads
		}
	}
	t := s.r.transfer.Load().withPart(heads)
	s.r.transfer.Store(&t)
	defer func() { s.r.transfer.Store(t.afterPart(a, time.Now())) }()
	if err := os.WriteFile(s.r.partialFile(), nil, 0o600); err != nil {
		return crdt.Applied{}, fmt.Errorf("cannot record that rows arrive in parts: %w", err)
	}
	return s.Store.Apply(ctx, peer, d)
}

// leaveOutRetired takes out of the transfer the heads that this POP has retired, since its own never cover them again.
func (s watchedStore) leaveOutRetired(ctx context.Context) {
	t := s.r.transfer.Load()
	if t == nil {
		return
	}
	own, err := s.Heads(ctx)
	if err != nil { // the transfer ends after syncTimeout
		return
	}
	next, all := *t, s.r.WithRetired(ctx, own, t.heads)
	next.heads = t.heads.Clone()
	maps.DeleteFunc(next.heads, func(o crdt.Origin, head uint64) bool { return own[o] == 0 && all[o] >= head })
	s.r.transfer.CompareAndSwap(t, &next)
}

// partialFile returns the name of a file that exists during a transfer, so that the next process knows of it.
func (r *Replication) partialFile() string { return r.cfg.Settings.DBPath + ".partial" }

// Partial implements tables.Replication.
func (r *Replication) Partial() bool {
	t := r.transfer.Load()
	if t == nil {
		return false
	}
	heads := r.streams.Heads()
	if t.isActive(heads, time.Now()) && !(r.isFullMesh() && t.isWithdrawn(heads, r.streams.Peers())) {
		return true
	}
	if r.transfer.CompareAndSwap(t, nil) && (heads.Covers(t.heads) || len(r.Waiting()) == 0) {
		_ = os.Remove(r.partialFile()) // if it stays, the next start needs a peer
	}
	return r.transfer.Load() != nil
}
