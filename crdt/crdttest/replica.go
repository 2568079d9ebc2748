// Package crdttest has a store of records in memory. Tests and benchmarks use it as a model of a POP.
package crdttest

import (
	"cmp"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// Replica stores the records of a POP in memory, as crdt/sqlite does in a file. It is not safe for concurrent use.
type Replica struct {
	self       crdt.Origin
	clock      crdt.Clock
	seq        uint64
	rows       map[crdt.Key]crdt.Record
	heads      crdt.VersionVector
	keyOfWrite map[crdt.Origin]map[uint64]crdt.Key // for each write that is not overwritten, the row that contains it
}

// NewReplica returns an empty Replica. Only one replica may write under an origin.
func NewReplica(self crdt.Origin) *Replica {
	return &Replica{self: self, rows: map[crdt.Key]crdt.Record{}, heads: crdt.VersionVector{}, keyOfWrite: map[crdt.Origin]map[uint64]crdt.Key{}}
}

// Write sets columns of a row and returns the delta for other replicas. now is the time of the wall
// clock.
func (p *Replica) Write(key crdt.Key, now crdt.Time, columns map[string]crdt.Value) crdt.Delta {
	stamp := p.nextStamp(key, now)
	change := crdt.Record{Key: key}
	for _, name := range slices.Sorted(maps.Keys(columns)) {
		change.Cells = append(change.Cells, crdt.Cell{Column: name, Value: columns[name], Stamp: stamp})
	}
	return p.mergeLocal(change, stamp)
}

// Delete deletes a row and returns the delta for other replicas. A row that does not exist here is
// marked as deleted too, because it may exist in other replicas.
func (p *Replica) Delete(key crdt.Key, now crdt.Time) crdt.Delta {
	stamp := p.nextStamp(key, now)
	return p.mergeLocal(crdt.Record{Key: key, Dead: stamp}, stamp)
}

// nextStamp returns the stamp for the next write of this replica, which changes the row with this
// key.
func (p *Replica) nextStamp(key crdt.Key, now crdt.Time) crdt.Stamp {
	p.seq++
	return crdt.Stamp{Time: p.clock.Next(now, p.rows[key].Latest()), Origin: p.self, Seq: p.seq}
}

// mergeLocal merges a change made here and returns the delta for other replicas.
func (p *Replica) mergeLocal(change crdt.Record, stamp crdt.Stamp) crdt.Delta {
	p.merge(change)
	d := crdt.Delta{Ranges: []crdt.Range{{Origin: p.self, From: stamp.Seq - 1, To: stamp.Seq}}, Records: []crdt.Record{p.rows[change.Key]}}
	p.heads.Cover(d.Ranges[0])
	return d
}

// merge merges a record into its row. It returns false if the row did not change.
func (p *Replica) merge(rec crdt.Record) bool {
	old, known := p.rows[rec.Key]
	merged := rec
	if known {
		if merged = crdt.Merge(old, rec); merged.Equal(old) {
			return false
		}
		old.Owners(func(s crdt.Stamp) bool {
			delete(p.keyOfWrite[s.Origin], s.Seq)
			return true
		})
	}
	p.rows[rec.Key] = merged
	p.clock.Observe(merged.Latest())
	merged.Owners(func(s crdt.Stamp) bool {
		if p.keyOfWrite[s.Origin] == nil {
			p.keyOfWrite[s.Origin] = map[uint64]crdt.Key{}
		}
		p.keyOfWrite[s.Origin][s.Seq] = rec.Key
		return true
	})
	return true
}

// Apply merges a delta from another replica and returns the changes.
func (p *Replica) Apply(d crdt.Delta) (a crdt.Applied) {
	for _, rec := range d.Records {
		if p.merge(rec) {
			a.Changed = append(a.Changed, p.rows[rec.Key])
			if !p.rows[rec.Key].Equal(rec) {
				a.Conflicts++
			}
		}
	}
	for _, g := range d.Ranges {
		p.heads.Cover(g)
	}
	return a
}

// Since returns a delta of about limit bytes with writes that are missing in have. more is true if
// more writes are missing: call it again with the new heads. The writes of each origin come in
// order, so that every delta advances the heads.
func (p *Replica) Since(have crdt.VersionVector, limit int) (d crdt.Delta, more bool) {
	sent := map[crdt.Key]bool{}
	size := 0
	for _, missing := range have.Missing(p.heads) {
		if size >= limit {
			return d, true
		}
		var seqs []uint64
		for seq := range p.keyOfWrite[missing.Origin] {
			if seq > missing.From && seq <= missing.To { // writes after a gap are in no range of this replica
				seqs = append(seqs, seq)
			}
		}
		slices.SortFunc(seqs, cmp.Compare)
		for i, seq := range seqs {
			if key := p.keyOfWrite[missing.Origin][seq]; !sent[key] {
				sent[key] = true
				size += p.rows[key].Size()
				d.Records = append(d.Records, p.rows[key])
			}
			if size >= limit && i < len(seqs)-1 {
				missing.To, more = seq, true
				break
			}
		}
		d.Ranges = append(d.Ranges, missing)
	}
	return d, more
}

// Heads returns a copy of the replica's heads.
func (p *Replica) Heads() crdt.VersionVector { return p.heads.Clone() }

// Get returns the record of a row, even if the row is deleted. It returns false if there is no
// record.
func (p *Replica) Get(key crdt.Key) (crdt.Record, bool) {
	rec, ok := p.rows[key]
	return rec, ok
}

// Records returns all records, including those of deleted rows, sorted by key.
func (p *Replica) Records() []crdt.Record {
	all := slices.Collect(maps.Values(p.rows))
	slices.SortFunc(all, func(a, b crdt.Record) int { return a.Key.Compare(b.Key) })
	return all
}

// Digest returns the sum of Record.Values of all rows.
func (p *Replica) Digest() (sum crdt.Sum) {
	for _, rec := range p.rows {
		sum = sum.Plus(rec.Values())
	}
	return sum
}

// States returns the sum of Record.State of all records for each bucket.
func (p *Replica) States() []crdt.Sum {
	sums := make([]crdt.Sum, crdt.Buckets)
	for key, rec := range p.rows {
		b := key.Bucket()
		sums[b] = sums[b].Plus(rec.State())
	}
	return sums
}
