package history

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// Skipped is a row or column that Undo does not change back.
type Skipped struct {
	Table  string
	Key    crdt.Value
	Column string // "": the whole row
	Reason Reason
	Since  crdt.Stamp // stamp of the later write that is the reason; zero if there is none
}

// Reason is the reason why a row or column is not changed back.
type Reason string

const (
	ChangedSince Reason = "changed since"
	DeletedSince Reason = "deleted since"
	AddedSince   Reason = "added again since"
	NeverUndone  Reason = "is not taken back: add or revoke tokens"
	TooLong      Reason = "its values were too long for the history"
)

// Undo returns the writes that undo changes. rows must be in the order in which they changed.
// current returns the present record of a row, or a zero one. Rows and columns that were written
// again since are skipped, even if they have the same value, because that write may have been
// intentional.
func Undo(rows []Row, current func(crdt.Key) crdt.Record) (writes []Row, skipped []Skipped) {
	type rowState struct {
		key             crdt.Value
		present, undone crdt.Record // the record at present, and after the undo
	}
	states := map[crdt.Key]*rowState{}
	var order []*rowState
	for _, r := range slices.Backward(rows) { // the latest first, because it restores what the one before it wrote
		key := crdt.Key{Table: r.Table, PK: crdt.PK(r.Key)}
		s := states[key]
		if s == nil {
			now := current(key)
			now.Key = key
			s = &rowState{key: r.Key, present: now, undone: now}
			states[key], order = s, append(order, s)
		}
		var more []Skipped
		s.undone, more = r.without(s.undone)
		skipped = append(skipped, more...)
	}
	for _, s := range slices.Backward(order) {
		if w, changed := Diff(s.key, s.present, s.undone); changed {
			writes = append(writes, w)
		}
	}
	slices.Reverse(skipped)
	return writes, skipped
}

// without returns the record without the change r. It keeps what was written since and returns it as
// skipped.
func (r *Row) without(now crdt.Record) (old crdt.Record, skipped []Skipped) {
	skip := func(column string, reason Reason, since crdt.Stamp) {
		skipped = append(skipped, Skipped{r.Table, r.Key, column, reason, since})
	}
	live := now.Live()
	switch {
	case r.TooLong:
		skip("", TooLong, crdt.Stamp{})
	case r.Exists && !live:
		if r.Existed { // otherwise the row is deleted, as it should be
			skip("", DeletedSince, now.Dead)
		}
	case r.Exists && !r.Existed:
		if now.Latest() != r.Time {
			skip("", ChangedSince, now.Newest())
			break
		}
		return crdt.Record{Key: now.Key, Dead: crdt.Stamp{Time: max(r.Before, 1)}}, nil
	case r.Exists:
		// Without now.Dead: another POP may have deleted and added the row, and an old value is older than that deletion.
		old = crdt.Record{Key: now.Key, Cells: slices.Clone(now.Cells)}
		for _, c := range r.Cells {
			cell := now.Cell(c.Column)
			if cell.Stamp.Time != r.Time {
				skip(c.Column, ChangedSince, cell.Stamp)
				continue
			}
			old.Cells = restoreCell(old.Cells, c)
		}
		if old.Cells[0].Column == "" {
			old.Cells = restoreCell(old.Cells, Cell{OldTime: r.Before})
		}
		return old, skipped
	case live:
		skip("", AddedSince, now.Newest())
	case !now.Dead.IsZero() && now.Dead.Time != r.Time:
		skip("", DeletedSince, now.Dead)
	default:
		// The column without a name stands for columns that were NULL, so that the row exists even
		// if all were.
		old = crdt.Record{Key: now.Key}
		for _, c := range append(r.Cells, Cell{OldTime: r.Before}) {
			old.Cells = restoreCell(old.Cells, c)
		}
		return old, nil
	}
	return now, skipped
}

// restoreCell replaces the cell of a column by the old value and time.
func restoreCell(cells []crdt.Cell, c Cell) []crdt.Cell {
	old := crdt.Cell{Column: c.Column, Value: c.Old, Stamp: crdt.Stamp{Time: max(c.OldTime, 1)}}
	i, found := slices.BinarySearchFunc(cells, c.Column, func(a crdt.Cell, column string) int { return cmp.Compare(a.Column, column) })
	if found {
		cells[i] = old
		return cells
	}
	return slices.Insert(cells, i, old)
}
