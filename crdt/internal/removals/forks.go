package removals

import "github.com/edgeproxy/edgeproxy/crdt"

// Two marks tell whether a removal was meant for a row, or only for its copy in another mesh. Each has a time in
// milliseconds as its value. A tombstone keeps the cells of its row, so it shows which marks the removal has seen.
const (
	forkedCell = "crdt_forked" // when the row's file came to another mesh, as by a restore
	leftCell   = "crdt_left"   // when the row's POP left its mesh for another
)

// IsForkMark reports whether a cell is one of the marks of MarkForked and MarkLeft, and no column.
func IsForkMark(cell string) bool { return cell == forkedCell || cell == leftCell }

// MarkForked returns a row whose file has come to another mesh at the time now. The write has the origin self and the number seq.
func MarkForked(rec crdt.Record, now int64, self crdt.Origin, seq uint64) crdt.Record {
	return withTime(rec, forkedCell, now, self, seq)
}

// MarkLeft is MarkForked for a row or a tombstone whose POP has left for another mesh.
func MarkLeft(rec crdt.Record, now int64, self crdt.Origin, seq uint64) crdt.Record {
	return withTime(rec, leftCell, now, self, seq)
}

// withTime writes a mark. Its timestamp is before that of any command, so it revives nothing.
func withTime(rec crdt.Record, cell string, now int64, self crdt.Origin, seq uint64) crdt.Record {
	stamp := crdt.Stamp{Time: max(crdt.Floor, rec.Cell(cell).Stamp.Time) + 1, Origin: self, Seq: seq}
	return crdt.Merge(rec, crdt.Record{Cells: []crdt.Cell{{Column: cell, Value: crdt.IntValue(now), Stamp: stamp}}})
}

// timeOf returns the value of a mark, or 0 if the record lacks it.
func timeOf(rec crdt.Record, cell string) int64 {
	at, _ := rec.Cell(cell).Value.Any().(int64)
	return at
}

// Fork is a row, and a tombstone from the other side of a fork that would delete it.
type Fork struct {
	Row, Tombstone crdt.Record
	At             int64 // the time of the fork, in milliseconds

	removedAt int64
}

// AcrossFork reports whether one record would delete the other, and only one of them has seen the latest fork.
func AcrossFork(a, b crdt.Record) (_ Fork, found bool) {
	removal, beats := Beats(a, b)
	if !beats {
		a, b = b, a
		removal, beats = Beats(a, b)
	}
	if !beats {
		return Fork{}, false
	}
	ofTombstone, ofRow := timeOf(a, forkedCell), timeOf(b, forkedCell)
	return Fork{Row: b, Tombstone: a, At: max(ofTombstone, ofRow), removedAt: removal.Time.Milli()}, ofTombstone != ofRow
}

// IsMove reports whether a machine of the old mesh has removed its copy after the fork, and has then joined the new mesh.
// The restored row must stay.
func (f Fork) IsMove() bool { return f.isJoin(f.Row, f.Tombstone) }

// MayBeSplit reports whether the new mesh has removed its copy, and a machine of the old mesh has then joined it with
// the original. The original must stay if that machine has itself removed a service, see WasRemovedBeforeLeaving.
func (f Fork) MayBeSplit() bool { return f.isJoin(f.Tombstone, f.Row) }

// isJoin reports whether the POP of the original has left for the mesh of the restored copy, and the removal lies
// between the fork and that. If both have left their meshes, the records do not show which has joined which.
func (f Fork) isJoin(restored, original crdt.Record) bool {
	isMergedMark := restored.Cell(leftCell) == original.Cell(leftCell) // its POP has got the original already
	hasStayed := timeOf(restored, leftCell) < f.At || isMergedMark
	return timeOf(restored, forkedCell) == f.At && hasStayed && f.At < f.removedAt && f.removedAt < timeOf(original, leftCell)
}

// WasRemovedBeforeLeaving reports whether a POP has removed a row between a fork and the leaving of its mesh. The row
// may exist again.
func WasRemovedBeforeLeaving(rec crdt.Record, pop string, fork int64) bool {
	removal := rec.Cell(removedCell).Stamp
	return removal.Origin.Node == pop && fork < removal.Time.Milli() && removal.Time.Milli() < timeOf(rec, leftCell)
}
