package sqlite

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
)

// The lists of package retirement are records without a table. They are never deleted or quarantined.
// The replica keeps in memory the retired heads of the origins that its records name.
//
// A POP has a marker in its heads only if it has all writes of the list. The marker is in its horizon too, so a peer
// without it gets a snapshot.

// head returns the head of an origin, also if that is retired and in memory.
func (p *replica) head(o crdt.Origin) uint64 { return max(p.heads[o], p.retired[o]) }

// isInterned reports whether the file has a number for the origin, as it has for all that its records name.
func (p *replica) isInterned(o crdt.Origin) bool { return p.originIDs[o] != 0 }

// announced returns a copy of the heads or the horizon as peers see it. While a list is damaged, the retired heads in
// memory take the place of the markers. A peer then sends a snapshot, which has the list.
// Until then, this POP stores nothing from a peer with old origins that it does not know.
func (p *replica) announced(vector crdt.VersionVector) crdt.VersionVector {
	vector = vector.Clone()
	if p.lacksRetirement {
		vector.Raise(p.retired)
		maps.DeleteFunc(vector, func(o crdt.Origin, _ uint64) bool { return retirement.IsMarker(o) || !p.isInterned(o) })
	}
	return vector
}

// retiredSearch selects retired heads.
type retiredSearch struct {
	wants       func(crdt.Origin) bool
	oldestEpoch uint32 // lists with only older origins are not read
}

// searchFor returns the search for the origins of wanted that have no entry in heads.
func searchFor(wanted, heads crdt.VersionVector) retiredSearch {
	search := retiredSearch{oldestEpoch: math.MaxUint32, wants: func(o crdt.Origin) bool { return wanted[o] > 0 && heads[o] == 0 }}
	for o := range wanted {
		if search.wants(o) {
			search.oldestEpoch = min(search.oldestEpoch, o.Epoch)
		}
	}
	return search
}

// findRetired returns the selected heads that the markers in heads stand for. It returns false if a list that it
// needed is missing or damaged.
func (p *replica) findRetired(ctx context.Context, c *conn, heads crdt.VersionVector, search retiredSearch) (crdt.VersionVector, bool, error) {
	found, isWhole := crdt.VersionVector{}, true
	seen := retirement.Markers(heads)
	for queue := slices.Collect(maps.Keys(seen)); len(queue) > 0; queue = queue[1:] {
		if queue[0].Epoch < search.oldestEpoch {
			continue
		}
		list, exists, err := p.readRetirement(ctx, c, queue[0])
		if err != nil {
			return nil, false, err
		}
		isWhole = isWhole && exists
		for _, r := range list {
			if search.wants(r.Origin) {
				found[r.Origin] = max(found[r.Origin], r.To)
			}
			if retirement.IsMarker(r.Origin) && seen[r.Origin] == 0 {
				seen[r.Origin], queue = 1, append(queue, r.Origin)
			}
		}
	}
	return found, isWhole, nil
}

// readRetirement returns the list of a marker. exists is false if it is missing or damaged.
func (p *replica) readRetirement(ctx context.Context, c *conn, marker crdt.Origin) (list []crdt.Range, exists bool, err error) {
	err = p.scan(ctx, c, "WHERE tbl = ? AND pk = ?", func(rec crdt.Record, damaged error) error {
		if damaged == nil {
			_, list, damaged = retirement.DecodeRecord(rec)
		}
		exists = damaged == nil
		return nil
	}, p.nameIDs[retirement.Table], []byte(retirement.Key(marker).PK))
	return list, exists, err
}

// loadRetired checks the lists, and reads the heads that a stored file from before 0.8 lacks beside its records.
func (p *replica) loadRetired(ctx context.Context, c *conn) error {
	lacksHead := func(o crdt.Origin) bool { return o != p.self && p.isInterned(o) && p.head(o) == 0 }
	found, isWhole, err := p.findRetired(ctx, c, p.heads, retiredSearch{wants: lacksHead})
	p.retired.Raise(found)
	p.lacksRetirement = !isWhole
	return err
}

// WithRetired returns heads together with the retired heads that its markers stand for, as far as wanted has their origins.
// Use the result to decide whether heads cover wanted. It reads the file only if one of these origins may be retired,
// and otherwise returns heads itself.
func (s *Store) WithRetired(ctx context.Context, heads, wanted crdt.VersionVector) (crdt.VersionVector, error) {
	newest := retirement.NewestEpoch(heads)
	if newest == 0 {
		return heads, nil
	}
	search := searchFor(wanted, heads)
	if search.oldestEpoch > newest {
		return heads, nil
	}
	all := heads.Clone()
	err := s.readReplica(ctx, func(p *replica) error {
		found, _, err := p.findRetired(ctx, s.writer, heads, search)
		all.Raise(found)
		return s.explain("read", err)
	})
	return all, err
}

// retiredIn returns the retired heads in memory if heads has all markers of this POP, and otherwise nil.
func (p *replica) retiredIn(heads crdt.VersionVector) crdt.VersionVector {
	if heads.Covers(retirement.Markers(p.heads)) {
		return p.retired
	}
	return nil
}

// missingRanges returns the writes to send to a peer with these heads. Markers are not among them, because they count
// only at the end of a snapshot.
func (p *replica) missingRanges(have crdt.VersionVector) []crdt.Range {
	missing := have.Missing(p.heads)
	if p.retiredIn(have) == nil {
		missing = append(missing, have.Missing(p.retired)...)
	}
	return slices.DeleteFunc(missing, func(r crdt.Range) bool { return retirement.IsMarker(r.Origin) || !p.isInterned(r.Origin) })
}
