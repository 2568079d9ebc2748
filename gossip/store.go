package gossip

import (
	"context"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// Store holds the POP's records. Its methods are safe for concurrent use and may block as long as the
// disk does. They are never called while a client's connection waits.
type Store interface {
	// Heads returns for each origin the sequence number up to which the POP has all writes. Heads
	// may be lower than before if an older file has replaced the database. The caller may change
	// the map.
	Heads(ctx context.Context) (crdt.VersionVector, error)

	// Horizon returns for each origin the sequence number up to which the POP has purged
	// tombstones. A peer whose heads do not cover it may still have rows that were deleted, so it
	// must get a snapshot.
	Horizon(ctx context.Context) (crdt.VersionVector, error)

	// WithRetired returns heads together with the heads of ended POPs that its markers stand for, as far as wanted
	// has their origins.
	WithRetired(ctx context.Context, heads, wanted crdt.VersionVector) (crdt.VersionVector, error)

	// Since returns the next part of the writes that a peer with these heads lacks, of about limit
	// bytes. more reports whether there is another part after that. The writes of an origin come in
	// ascending order, and every part raises a head. Since does not change have.
	Since(ctx context.Context, have crdt.VersionVector, limit int) (part crdt.Delta, more bool, err error)

	// Apply merges records from a peer and then raises the heads over the delta's ranges, in their
	// order and as crdt.VersionVector.Cover does, and the horizon to the delta's. Rows that the
	// store already has are no error. Records that cannot be stored are in Refused and do not
	// affect other records. If Apply returns nil, everything is committed; if it returns an error,
	// nothing is. It is not called concurrently. It must not change the cells of the records,
	// which may be forwarded at the same time.
	Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error)

	// States returns the sum of crdt.Record.State over the rows of each of the crdt.Buckets buckets,
	// without tombstones that the horizon covers.
	States(ctx context.Context, horizon crdt.VersionVector) ([]crdt.Sum, error)

	// Bucket returns the rows of these buckets, including tombstones. It may leave out rows that it is about to delete.
	Bucket(ctx context.Context, buckets []int) ([]crdt.Record, error)

	// Purge deletes rows without leaving tombstones: those for which has returns false, although the
	// peer's heads cover all their writes. The peer has sent everything it has, so these rows were
	// deleted and their tombstones are purged elsewhere. It returns the number of deleted rows.
	Purge(ctx context.Context, peer crdt.VersionVector, has func(crdt.Key) bool) (purged int, err error)
}
