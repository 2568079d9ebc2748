package sqlite

import (
	"context"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
)

// maxHeadBytes limits the size of the heads. Beyond it, heads of new origins are not stored. Their records are still
// merged. It is above the limit that stored files from before 0.8 can have reached, so that a POP can join such a mesh,
// and retire its heads.
const maxHeadBytes = retirement.MaxVectorBytes + 64<<10

// maxMarkers limits the markers in the heads, which a retirement must be able to add however full these are.
// Honest POPs leave one for each side of a partition.
const maxMarkers = 128

// advancesHeads reports whether one of the ranges continues a head.
func (p *replica) advancesHeads(ranges []crdt.Range) bool {
	return slices.ContainsFunc(ranges, func(r crdt.Range) bool { return r.Origin != p.self && continues(r, p.heads[r.Origin]) })
}

// continues reports whether the range has the write after head.
func continues(r crdt.Range, head uint64) bool { return r.From <= head && r.To > head }

// acceptsHead reports whether there is space for the origin's head, and reserves it.
func (p *replica) acceptsHead(o crdt.Origin) bool {
	if _, known := p.heads[o]; known {
		return true
	}
	if p.headBytes == 0 {
		p.headBytes = retirement.VectorBytes(p.heads)
	}
	if p.headBytes+retirement.HeadBytes(o) > maxHeadBytes {
		return false
	}
	p.headBytes += retirement.HeadBytes(o)
	return true
}

// acceptsMarkers reports whether there is space for further markers, whose lists have these heads.
func (p *replica) acceptsMarkers(further int, listed crdt.VersionVector) bool {
	return len(listed.Missing(retirement.Markers(p.heads)))+further <= maxMarkers
}

// recallRetired reads the retired heads of the delta's origins into memory. It returns an error if a damaged list
// may have one, because a stale record would then look new.
func (b *batch) recallRetired(d crdt.Delta) error {
	newest := retirement.NewestEpoch(b.heads)
	if newest == 0 {
		return nil
	}
	wanted := retirement.Owners(d.Records...)
	wanted.Raise(retirement.HeadsOf(d.Ranges))
	maps.DeleteFunc(wanted, func(o crdt.Origin, _ uint64) bool { return o.Epoch > newest || o == b.self || b.head(o) > 0 })
	if len(wanted) == 0 {
		return nil
	}
	found, isWhole, err := b.findRetired(b.ctx, b.c, b.heads, searchFor(wanted, nil))
	if err != nil {
		return err
	}
	if !isWhole {
		return retirement.ErrDamaged
	}
	for o, head := range found {
		b.retireHead(o, head)
	}
	return nil
}

// mergeHeads advances the heads and the horizon after the delta's records were merged. changed has those that were new.
func (b *batch) mergeHeads(d crdt.Delta, changed []crdt.Record) error {
	hasFollowed := b.followRetirements(d, changed)
	hasAdopted, err := b.adoptMarkers(d)
	if err != nil {
		return err
	}
	if err := b.raiseHeads(d); err != nil {
		return err
	}
	for o, n := range d.Horizon {
		// Not beyond our own heads, or no peer could ever cover the horizon.
		if n = min(n, b.heads[o]); n > b.horizon[o] {
			b.horizon[o], b.changedHeads[o] = n, true
		}
	}
	if hasFollowed || hasAdopted {
		return b.sweepOrigins()
	}
	return nil
}

// followRetirements takes the markers of the new lists whose writes this POP has, which saves a snapshot. It reports whether there were any.
func (b *batch) followRetirements(d crdt.Delta, changed []crdt.Record) (hasFollowed bool) {
	if len(d.Ranges) == 0 { // part of a snapshot, whose end has the markers
		return false
	}
	isMissing := func(r crdt.Range) bool { return b.head(r.Origin) < r.To }
	for _, rec := range changed {
		if !retirement.IsList(rec) {
			continue
		}
		marker, list, err := retirement.DecodeRecord(rec)
		canFollow := err == nil && b.head(marker) == 0 && !slices.ContainsFunc(list, isMissing)
		if canFollow && b.acceptsMarkers(1, retirement.HeadsOf(list)) {
			b.takeMarker(marker, list)
			hasFollowed = true
		}
	}
	return hasFollowed
}

// adoptMarkers takes the new markers at the end of a snapshot, and reports whether there were any. If a list has not
// arrived, it takes none, and the next pull is a snapshot again.
func (b *batch) adoptMarkers(d crdt.Delta) (hasAdopted bool, err error) {
	if len(d.Horizon) == 0 {
		return false, nil
	}
	markers, inDelta := crdt.VersionVector{}, map[crdt.Origin]bool{}
	for _, r := range d.Ranges {
		inDelta[r.Origin] = true
		if retirement.IsMarker(r.Origin) && r.From == 0 && d.Horizon[r.Origin] > 0 && b.head(r.Origin) == 0 {
			markers[r.Origin] = 1
		}
	}
	if len(markers) == 0 {
		return false, nil
	}
	isInUse := func(o crdt.Origin) bool { return inDelta[o] || b.isInterned(o) || b.retired[o] > 0 }
	found, isWhole, err := b.findRetired(b.ctx, b.c, markers, retiredSearch{wants: isInUse})
	if err != nil || !isWhole || !b.acceptsMarkers(len(markers), found) {
		return false, err
	}
	if found[b.self] > b.seq() { // the file is an older copy, see checkOwnHeadLocked
		b.fileOutdated = true
		return false, errReplaced
	}
	for marker := range markers {
		b.setHead(marker, 1)
	}
	for o, head := range found {
		b.retireHead(o, head)
	}
	return true, nil
}

// raiseHeads advances the heads over the delta's ranges. A retired head comes back if its origin has written more, or if the
// sender has it in its vector beside all our markers. The sender is then that origin, or has met it.
func (b *batch) raiseHeads(d crdt.Delta) error {
	hasOurMarkers, err := b.hasOurMarkers(d.Horizon)
	if err != nil {
		return err
	}
	for _, r := range d.Ranges {
		o, head := r.Origin, b.head(r.Origin)
		isNew := continues(r, head) && r.To <= retirement.MaxHead && o != b.self && !retirement.IsMarker(o)
		comesBack := hasOurMarkers && b.retired[o] > 0
		switch {
		case isNew && b.acceptsHead(o):
			b.setHead(o, r.To)
		case comesBack && b.acceptsHead(o):
			b.setHead(o, head)
		}
	}
	return nil
}

// hasOurMarkers reports whether a peer's horizon has all markers of this POP, itself or in its lists.
func (b *batch) hasOurMarkers(horizon crdt.VersionVector) (bool, error) {
	if len(horizon) == 0 {
		return false, nil
	}
	own := retirement.Markers(b.heads)
	found, _, err := b.findRetired(b.ctx, b.c, horizon, searchFor(own, horizon))
	if err != nil {
		return false, err
	}
	found.Raise(retirement.Markers(horizon))
	return found.Covers(own), nil
}

// restoreRetirements merges the delta's lists if one of the file's is damaged. They come first, because other records wait for them.
func (s *Store) restoreRetirements(ctx context.Context, d crdt.Delta) error {
	if !slices.ContainsFunc(d.Records, retirement.IsList) {
		return nil
	}
	return s.withReplica(ctx, func(p *replica) error {
		if !p.lacksRetirement {
			return nil
		}
		lists := slices.DeleteFunc(slices.Clone(d.Records), func(rec crdt.Record) bool { return !retirement.IsList(rec) })
		return s.commitLocked(ctx, false, func(b *batch) error {
			var applied crdt.Applied
			err := b.merge(lists, mergeOptions{limit: p.mergeLimit(), clockLimit: p.mergeLimit(), declared: d.Declared}, &applied)
			b.repaired = len(applied.Changed) > 0 // the replica is loaded again, which checks the lists
			return err
		})
	})
}
