package sqlite

import (
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/internal/removals"
	"github.com/edgeproxy/edgeproxy/history"
	"github.com/edgeproxy/edgeproxy/internal/conflicts"
	"github.com/edgeproxy/edgeproxy/internal/retirement"
)

// A kept tombstone can meet a row that has only the name of the removed one: a site has moved to a new mesh, and the old
// machine joins that mesh later. Such a row stays. crdt.Merge must remain as it is, so the POP merges the tombstone, and
// then inserts the row again in the same transaction. Both sides do so, whichever gets the other's record first.

// collision is a live row that a removal would delete, although the mesh of that removal has never heard of the row.
type collision struct {
	row     crdt.Record
	removal crdt.Stamp
}

// resolveCollisions returns the rows that must outlast the merge of arrived into local, and notes about those that do
// not. stranger is crdt.Delta.Stranger.
func (b *batch) resolveCollisions(arrived []crdt.Record, local map[crdt.Key]crdt.Record, stranger crdt.VersionVector) ([]crdt.Record, []conflicts.Note, error) {
	var spared []crdt.Record
	var ofFirstFiles []collision
	for _, rec := range arrived {
		c, collides, err := b.findCollision(rec, local[rec.Key], stranger)
		switch {
		case err != nil:
			return nil, nil, err
		case !collides:
		case c.isOfNewPOP(b.Now()):
			ofFirstFiles = append(ofFirstFiles, c)
		default:
			spared = append(spared, c.row)
		}
	}
	guards, notes, err := b.resolveFirstFiles(ofFirstFiles, arrived)
	return append(spared, guards...), notes, err
}

// findCollision reports whether two records of a row are a collision.
func (b *batch) findCollision(arrived, local crdt.Record, stranger crdt.VersionVector) (c collision, collides bool, err error) {
	if removal, beats := removals.Beats(local, arrived); beats && b.head(removal.Origin) >= removal.Seq {
		collides, err = b.isUnheardOf(arrived, local)
		return collision{arrived, removal}, collides, err
	}
	if removal, beats := removals.Beats(arrived, local); beats && stranger != nil {
		collides, err = b.wasUnknownAt(stranger, local, removal)
		return collision{local, removal}, collides, err
	}
	return c, false, nil
}

// wasUnknownAt reports whether a peer with these heads had a removal, but no origin of this POP's row. A new POP
// can have got the row from an outdated POP of the peer's mesh.
func (b *batch) wasUnknownAt(heads crdt.VersionVector, row crdt.Record, removal crdt.Stamp) (bool, error) {
	isLater := heads[removal.Origin] > 0 && !heads.Covered(removal)
	hasRemoval, err := b.hasOrigin(heads, func(o crdt.Origin) bool { return o == removal.Origin })
	if err != nil || !hasRemoval || isLater {
		return false, err
	}
	writers := retirement.Owners(row)
	isKnown, err := b.hasOrigin(heads, func(o crdt.Origin) bool { return writers[o] > 0 })
	return !isKnown, err
}

// isUnheardOf reports whether a row that has arrived is from a first file that is new to this POP, or only from POPs that it
// has never heard of. It goes by names, because a POP of this mesh can get a new origin while it is away.
func (b *batch) isUnheardOf(row, tombstone crdt.Record) (bool, error) {
	if adoption, isAdopted := removals.Adoption(row); isAdopted {
		return b.head(adoption.Origin) < adoption.Seq, nil
	}
	if _, isAwaited := b.removals.unconfirmed[row.Key]; isAwaited { // the writer may have joined beyond a partition
		return false, nil
	}
	writers := map[string]bool{}
	for s := range row.Owners {
		writers[s.Origin.Node] = true
	}
	heard := retirement.Owners(tombstone) // its writes can have overtaken the heads
	heard.Raise(b.heads)
	isKnown, err := b.hasOrigin(heard, func(o crdt.Origin) bool { return writers[o.Node] })
	return !isKnown, err
}

// hasOrigin reports whether heads have one of the selected origins, also as a retired one. If a list is missing, they may.
func (b *batch) hasOrigin(heads crdt.VersionVector, selects func(crdt.Origin) bool) (bool, error) {
	for o := range heads {
		if selects(o) {
			return true, nil
		}
	}
	retired, isWhole, err := b.findRetired(b.ctx, b.c, heads, retiredSearch{wants: selects})
	return len(retired) > 0 || !isWhole, err
}

// insertAgain inserts rows that the merge has deleted. It does so as an operator would, because the merge of routes
// needs each change in the history.
func (b *batch) insertAgain(rows []crdt.Record) error {
	if len(rows) == 0 {
		return nil
	}
	if err := b.flush(); err != nil {
		return err
	}
	ctx := history.WithAuthor(b.ctx, history.Author{Name: "edgeproxy", Via: history.ViaRestore})
	insert := withAuthor(ctx, func(*Tx) error {
		for _, row := range rows {
			inserted := difference{key: row.Key, rec: row, mask: -1}
			if err := b.restoreRow(inserted); err != nil {
				return err
			}
			if err := b.capture(inserted); err != nil {
				return err
			}
		}
		return nil
	})
	if err := insert(&Tx{ctx: ctx, conn: b.c}); err != nil {
		return err
	}
	b.corrected = true
	return b.makePendingRecords()
}
