package sqlite

import (
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
)

// validate returns an error if the record is not accepted. The result depends on the schema
// only, and on no setting. Records of a table that this version does not know are accepted
// only if the sender declared the table.
func (b *batch) validate(rec crdt.Record, declared bool) error {
	var id crdt.Value
	var err error
	switch {
	case b.table(rec.Table) != nil:
		id, err = primaryKey(rec.Key)
	case declared:
		err = checkUnknownKey(rec.Key)
	default:
		err = fmt.Errorf("this POP has no table %q", rec.Table)
	}
	if err != nil {
		return err
	}
	if s, ok := id.Any().(string); ok && !utf8.ValidString(s) || len(rec.PK) > crdt.MaxKey {
		return fmt.Errorf("the replicated row's primary key is not text, or has more than %d bytes", crdt.MaxKey)
	}
	if n := len(rec.Cells); n > maxColumns {
		return fmt.Errorf("the replicated row has %d columns, at most %d are allowed", n, maxColumns)
	}
	if size := rec.Size(); size > crdt.MaxRecord {
		return fmt.Errorf("the replicated row has %d bytes, at most %d are allowed", size, crdt.MaxRecord)
	}
	if len(rec.Cells) == 0 && rec.Dead.IsZero() {
		return errors.New("the replicated row change is empty: it neither sets a value nor deletes the row")
	}
	if !rec.Dead.IsZero() && !validStamp(rec.Dead) {
		return fmt.Errorf("the replicated row's deletion has an invalid timestamp: %v", rec.Dead)
	}
	for i, c := range rec.Cells {
		if i > 0 && rec.Cells[i-1].Column >= c.Column {
			return fmt.Errorf("the replicated row's columns are not sorted: %s comes after %s", c.Column, rec.Cells[i-1].Column)
		}
		if (i == 0 || c.Stamp != rec.Cells[i-1].Stamp) && !validStamp(c.Stamp) {
			return fmt.Errorf("the replicated row's column %s has an invalid timestamp: %v", c.Column, c.Stamp)
		}
	}
	if retirement.IsList(rec) {
		_, _, err := retirement.DecodeRecord(rec)
		return err
	}
	return checkOwner(rec)
}

// checkOwner returns an error if each POP has its own rows in the table, and another one wrote to
// this one. Every POP may delete such a row.
func checkOwner(rec crdt.Record) error {
	if !ownerOnly(rec.Table) {
		return nil
	}
	for _, c := range rec.Cells {
		if !isOwner(rec.Key, c.Stamp.Origin.Node) {
			return fmt.Errorf("column %s was written by POP %s, but the row belongs to another POP, and only that POP may write it", c.Column, c.Stamp.Origin.Node)
		}
	}
	return nil
}

// validStamp reports whether the stamp is complete and fits into SQLite's integers.
func validStamp(s crdt.Stamp) bool {
	return fitsInt64(s.Seq) && s.Time > 0 && s.Time <= math.MaxInt64 && s.Origin.Node != ""
}

// primaryKey returns the value of the key column: a text or a blob.
func primaryKey(key crdt.Key) (crdt.Value, error) {
	columns, err := key.Columns()
	if err != nil {
		return crdt.Value{}, err
	}
	if len(columns) != 1 || columns[0].Kind() != crdt.Text && columns[0].Kind() != crdt.Blob {
		return crdt.Value{}, errors.New("the replicated row's primary key is not a single text value")
	}
	return columns[0], nil
}

// latestTime returns the time of the latest change in the record.
func latestTime(rec crdt.Record) crdt.Time {
	t := rec.Dead.Time
	for i := range rec.Cells {
		t = max(t, rec.Cells[i].Stamp.Time)
	}
	return t
}

// splitByTime returns the part of the record with timestamps up to the limit, and the part
// with later ones. A part without content is zero.
func splitByTime(rec crdt.Record, limit crdt.Time) (now, ahead crdt.Record) {
	if latestTime(rec) <= limit {
		return rec, ahead
	}
	for _, c := range rec.Cells {
		to := &now
		if c.Stamp.Time > limit {
			to = &ahead
		}
		to.Key = rec.Key
		to.Cells = append(to.Cells, c)
	}
	if !rec.Dead.IsZero() {
		to := &now
		if rec.Dead.Time > limit {
			to = &ahead
		}
		to.Key, to.Dead = rec.Key, rec.Dead
	}
	return now, ahead
}
