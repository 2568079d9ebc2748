package sqlite

import (
	"context"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/internal/removals"
)

const (
	// maxKept is the number of operators' removals whose tombstones CollectKeeping keeps.
	maxKept = 10_000
	// confirmedWithin is the time in which a healthy mesh confirms a delete, in milliseconds.
	confirmedWithin = 3 * 60 * 1000
)

// CollectKeeping is CollectBefore, but it keeps the tombstones of the rows that operators have removed from keepFrom on,
// or the latest 10,000 of them. A confirmation proves only that a POP has received the delete. Its quarantine, an old disk
// or the first file of a new POP can still have the row, which would return without the tombstone.
func (s *Store) CollectKeeping(ctx context.Context, confirmed crdt.VersionVector, before, keepFrom crdt.Time) (collected int, err error) {
	if err := s.confirmRemovals(ctx, confirmed); err != nil {
		return 0, err
	}
	oldestInLimit, err := s.oldestRemovalInLimit(ctx)
	if err != nil {
		return 0, err
	}
	return s.collect(ctx, confirmed, func(rec crdt.Record) bool {
		removal, isRemoved := removals.Removal(rec)
		isKept := isRemoved && removal.Time >= max(keepFrom, oldestInLimit)
		return !rec.Live() && rec.Dead.Time < before && !isKept
	})
}

// oldestRemovalInLimit returns the time from which there are at most maxKept removals.
func (s *Store) oldestRemovalInLimit(ctx context.Context) (crdt.Time, error) {
	var times []crdt.Time
	err := s.readReplica(ctx, func(p *replica) error {
		if times = nil; p.removals.all <= maxKept {
			return nil
		}
		return s.explain("read", p.scan(ctx, s.writer, purgeableRows, func(rec crdt.Record, damaged error) error {
			if removal, isRemoved := removals.Removal(rec); damaged == nil && isRemoved {
				times = append(times, removal.Time)
			}
			return nil
		}))
	})
	if err != nil || len(times) <= maxKept {
		return 0, err
	}
	slices.Sort(times)
	return times[len(times)-maxKept-1] + 1, nil
}

// confirmRemovals counts the removals that every POP has confirmed as kept.
func (s *Store) confirmRemovals(ctx context.Context, confirmed crdt.VersionVector) error {
	return s.withReplica(ctx, func(p *replica) error {
		retired := p.retiredIn(confirmed)
		maps.DeleteFunc(p.removals.unconfirmed, func(_ crdt.Key, dead crdt.Stamp) bool {
			return confirmed.Covered(dead) || retired.Covered(dead)
		})
		return nil
	})
}

// removalCount counts the tombstones of operators' removals, for Digest.
type removalCount struct {
	all         int
	unconfirmed map[crdt.Key]crdt.Stamp // the deletes that some POP may still lack
}

// kept returns the number of tombstones that stay only because they are removals.
func (c *removalCount) kept() int { return c.all - len(c.unconfirmed) }

// add counts a record if it is a removal. One that is not recent counts as confirmed. Otherwise all of them would seem
// to wait for a POP after each start.
func (c *removalCount) add(rec crdt.Record, now func() int64) {
	if !isRemoval(rec) {
		return
	}
	if c.all++; rec.Dead.Time.Milli() < now()-confirmedWithin {
		return
	}
	if c.unconfirmed == nil {
		c.unconfirmed = map[crdt.Key]crdt.Stamp{}
	}
	c.unconfirmed[rec.Key] = rec.Dead
}

// remove reverts add.
func (c *removalCount) remove(rec crdt.Record) {
	if isRemoval(rec) {
		c.all--
		delete(c.unconfirmed, rec.Key)
	}
}
