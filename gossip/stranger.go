package gossip

import (
	"cmp"
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// A stranger is a peer that has no origin in common with this POP when they connect: one of the two is new, or they are of two
// meshes. Its tombstones may be about other rows than this POP's rows of the same names. The store decides that, and needs
// to know all rows of the stranger first. So the first pull postpones the records that are in question until its end.

// maxPostponedBytes limits the records that a pull postpones. Further ones are stored like those of any peer.
const maxPostponedBytes = 16 << 20

// strangers has the heads of two POPs when they connected.
type strangers struct{ self, peer crdt.VersionVector }

// asStrangers returns nil unless the peer has writes, and none is of an origin that this POP has.
func asStrangers(self, peer crdt.VersionVector) *strangers {
	if len(peer) == 0 || shareOrigin(self, peer) {
		return nil
	}
	return &strangers{self.Clone(), peer.Clone()}
}

func shareOrigin(a, b crdt.VersionVector) bool {
	for o := range a {
		if b[o] > 0 {
			return true
		}
	}
	return false
}

// postpone returns the records of item i that can be stored now. A pull from a stranger keeps the tombstones and the rows
// of first files.
func (p *pullState) postpone(i inboxItem) []crdt.Record {
	if i.pull == 0 || p.active == nil || p.strangers == nil {
		return i.delta.Records
	}
	var rest []crdt.Record
	for _, rec := range i.delta.Records {
		isAdopted := slices.ContainsFunc(rec.Cells, func(c crdt.Cell) bool { return c.Stamp.Time == crdt.Floor })
		if mustWait := isAdopted || !rec.Live(); mustWait && p.active.postponedBytes < maxPostponedBytes {
			p.active.postponed = append(p.active.postponed, rec)
			p.active.postponedBytes += rec.Size()
		} else {
			rest = append(rest, rec)
		}
	}
	return rest
}

// applyPostponed stores the records that a complete pull has postponed, in one transaction.
func (m *Replicator) applyPostponed(ctx context.Context, s *stream, p *pull, met *strangers) error {
	if len(p.postponed) == 0 {
		return nil
	}
	// Retired origins count too. The pull has brought the peer's lists of them.
	self, selfErr := m.cfg.Retired.WithRetired(ctx, met.self, met.peer)
	peer, err := m.cfg.Retired.WithRetired(ctx, met.peer, met.self)
	if err := cmp.Or(selfErr, err); err != nil {
		return err
	}
	d := crdt.Delta{Records: p.postponed, Declared: s.declaredTables(), Atomic: true}
	if !shareOrigin(self, peer) {
		d.Stranger = met.peer
	}
	applied, err := m.cfg.Store.Apply(ctx, s.node, d)
	if err != nil {
		return err
	}
	m.logApplied(s, applied, false)
	if m.cfg.Applied != nil {
		m.cfg.Applied(s.node, applied)
	}
	return nil
}
