package replication

import (
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// harmlessTables have no row that can keep a client or a POP out. A purge is harmless because a POP starts with an
// empty cache. pop_keys, wg_pops and tokens must not be here, although POPs write them too.
var harmlessTables = []string{sqlite.Registrations.Name, sqlite.Purges.Name, sqlite.Changes.Name, sqlite.PopStatus.Name,
	sqlite.Certs.Name, sqlite.CertOrders.Name, sqlite.CertKeys.Name, sqlite.AlertURLs.Name, sqlite.EphemeralPOPs.Name}

// missedWrites are writes that this POP has received and could not store. The zero value has none.
type missedWrites struct {
	ranges      map[crdt.Origin]crdt.Range // the earliest run without a gap
	mayRestrict bool                       // one of them is not in harmlessTables
}

func (m *missedWrites) add(d crdt.Delta) {
	for _, record := range d.Records {
		m.mayRestrict = m.mayRestrict || !slices.Contains(harmlessTables, record.Table)
	}
	if m.ranges == nil {
		m.ranges = map[crdt.Origin]crdt.Range{}
	}
	for _, r := range d.Ranges {
		switch known, ok := m.ranges[r.Origin]; {
		case !ok, r.To < known.From:
			m.ranges[r.Origin] = r
		case r.From <= known.To:
			m.ranges[r.Origin] = crdt.Range{Origin: r.Origin, From: min(r.From, known.From), To: max(r.To, known.To)}
		}
	}
}

// withHarmless returns heads as if the missed writes were stored, unless one of them may restrict something.
func (m *missedWrites) withHarmless(heads crdt.VersionVector) crdt.VersionVector {
	if m.mayRestrict {
		return heads
	}
	all := crdt.VersionVector{}
	maps.Copy(all, heads)
	for _, r := range m.ranges {
		all.Cover(r)
	}
	return all
}
