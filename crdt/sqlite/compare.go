package sqlite

import (
	"database/sql"
	"errors"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
)

// difference is a row that does not match its record, without a captured change that
// explains it.
type difference struct {
	key        crdt.Key
	rec        crdt.Record // zero if there is none
	mask       int64       // columns that differ; -1: the row has no record; 0: the row is missing
	newColumns bool        // the table has new columns, in which the record's values are missing
}

// pendingChange is the sum of the captured changes to a row that have no record yet.
type pendingChange struct {
	mask    int64
	deleted bool
}

// explains reports whether the captured change accounts for the whole difference. The change
// then keeps its time.
func (c pendingChange) explains(d difference) bool {
	if d.mask == 0 {
		return c.deleted
	}
	return d.mask&^c.mask == 0
}

// compareRows compares up to limit rows of the table, after the key after, with their
// records. It returns the last key, from which the next call continues.
func (b *batch) compareRows(t *replicatedTable, after *crdt.Value, before []string, limit int) (diffs []difference, last *crdt.Value, n int, err error) {
	condition, args := "WHERE "+t.key+" IS NOT NULL", []any{}
	if after != nil {
		condition, args = condition+" AND "+t.key+" > ?", append(args, after.Any())
	}
	var keys []crdt.Key
	var values [][]crdt.Value
	err = b.readTable(t, condition+" ORDER BY "+t.key+" LIMIT ?", func(row []crdt.Value) error {
		last = &row[0]
		keys = append(keys, crdt.Key{Table: t.Name, PK: crdt.PK(row[0])})
		values = append(values, row[1:])
		return nil
	}, append(args, limit)...)
	if err != nil {
		return nil, nil, 0, err
	}
	known, err := b.get(keys)
	if err != nil {
		return nil, nil, 0, err
	}
	previous := map[string]bool{}
	for _, name := range before {
		previous[name] = true
	}
	for i, key := range keys {
		rec, exists := known[key]
		d := difference{key: key, rec: rec}
		if !exists || !rec.Live() {
			d.mask = -1
			diffs = append(diffs, d)
			continue
		}
		for at, f := range t.fields {
			v, cell := values[i][at], rec.Cell(f.name)
			unset := v.Kind() == crdt.Null || v == f.defaultValue
			if cell.Stamp.IsZero() && unset {
				continue
			}
			same, err := b.c.matches(b.ctx, v, cell.Value, f.affinity)
			switch {
			case err != nil:
				return nil, nil, 0, err
			case same:
			case unset && !previous[f.name]:
				d.newColumns = true
			default:
				d.mask |= t.bit(at)
			}
		}
		if d.mask != 0 || d.newColumns {
			diffs = append(diffs, d)
		}
	}
	return diffs, last, len(keys), nil
}

// missingRows returns live records whose rows are not in the table. It reads up to limit
// records, after the key after.
func (b *batch) missingRows(t *replicatedTable, after string, limit int) (diffs []difference, last string, n int, err error) {
	var recs []crdt.Record
	var ids []any
	last = after
	err = b.scan(b.ctx, b.c, "WHERE tbl = ? AND pk > ? AND NOT dead ORDER BY pk LIMIT ?", func(rec crdt.Record, err error) error {
		last, n = rec.PK, n+1
		// Records from before this version knew the table can have keys that no row can
		// have.
		if id, none := primaryKey(rec.Key); err == nil && none == nil {
			recs, ids = append(recs, clone(rec)), append(ids, id.Any())
		}
		return nil
	}, b.nameIDs[t.Name], []byte(after), limit)
	if err != nil {
		return nil, "", 0, err
	}
	exists := make(map[string]bool, len(recs))
	err = runInChunks(len(recs), func(from, to int) error {
		return b.c.eachRow(b.ctx, func(rows *sql.Rows) error {
			id, err := scanValue(rows)
			exists[crdt.PK(id)] = true
			return err
		}, "SELECT +"+t.key+" FROM "+quoteName(t.Name)+" WHERE "+t.key+" IN ("+placeholders(to-from)+")", ids[from:to]...)
	})
	for _, rec := range recs {
		if !exists[rec.PK] {
			diffs = append(diffs, difference{key: rec.Key, rec: rec})
		}
	}
	return diffs, last, n, err
}

// reconcile makes local writes of all differences, after a time without triggers. Missing
// rows count as deleted, or are restored if restore is set.
func (b *batch) reconcile(t *replicatedTable, before []string, restore bool, begun *Begun) error {
	if _, err := b.nameID(t.Name); err != nil {
		return err
	}
	b.changed.unknown = true
	if err := b.setEmptyToNull(t, "TRUE"); err != nil { // or all rows that went through a CSV file would differ
		return err
	}
	b.pending = map[string]pendingChange{}
	err := b.c.eachRow(b.ctx, func(rows *sql.Rows) error {
		var pk any
		var mask int64
		if err := rows.Scan(&pk, &mask); err != nil {
			return err
		}
		id, err := crdt.ValueOf(pk)
		c := b.pending[crdt.PK(id)]
		b.pending[crdt.PK(id)] = pendingChange{mask: c.mask | mask, deleted: c.deleted || mask == 0}
		return err
	}, "SELECT +pk, coalesce(mask, 0) FROM crdt_inbox WHERE tbl = ?", t.Name)
	if err != nil {
		return err
	}
	var last *crdt.Value
	for {
		diffs, next, n, err := b.compareRows(t, last, before, scanBatch)
		if err != nil {
			return err
		}
		for _, d := range diffs {
			if err := b.resolve(d, false, begun); err != nil {
				return err
			}
		}
		if last = next; n < scanBatch {
			break
		}
	}
	for after := ""; ; {
		diffs, next, n, err := b.missingRows(t, after, scanBatch)
		if err != nil {
			return err
		}
		for _, d := range diffs {
			if err := b.resolve(d, restore, begun); err != nil {
				return err
			}
		}
		if after = next; n < scanBatch {
			return nil
		}
	}
}

// resolve adds the difference to the captured changes, or restores the row from its record.
func (b *batch) resolve(d difference, restore bool, begun *Begun) error {
	if b.damaged[d.key] {
		return nil
	}
	if !restore {
		if b.pending[d.key.PK].explains(d) {
			return nil
		}
		edited, err := b.wasEdited(d)
		if err != nil {
			return err
		}
		restore = !edited
	}
	if restore {
		begun.Restored++
		return b.restoreRow(d)
	}
	return b.capture(d)
}

// capture adds a difference to the captured changes, as a trigger would.
func (b *batch) capture(d difference) error {
	id, err := rawPrimaryKey(d.key)
	if err != nil {
		return err
	}
	return b.c.exec(b.ctx, "INSERT INTO crdt_inbox (tbl, pk, at, mask) VALUES (?, ?, julianday('now'), ?)", d.key.Table, id.Any(), d.mask)
}

// wasEdited reports whether the difference was made in the operator's table. Otherwise the
// table does not show the record: the column is new, the version that last wrote the file did not
// know the table, or the table's own constraints refuse the row.
func (b *batch) wasEdited(d difference) (bool, error) {
	if d.newColumns && d.mask == 0 {
		return false, nil
	}
	if d.rec.Key == (crdt.Key{}) {
		return true, nil
	}
	id, err := rawPrimaryKey(d.key)
	if err != nil {
		return false, err
	}
	if _, captured := b.pending[d.key.PK]; captured {
		return true, nil
	}
	if b.previousControl.shownHeads != nil && !retirement.Covers(d.rec, b.previousControl.shownHeads) {
		return false, nil
	}
	var n int64
	refused, err := b.c.queryRow(b.ctx, []any{&n}, "SELECT 1 FROM crdt_refused WHERE tbl = ? AND pk = ?", d.key.Table, id.Any())
	if err != nil || refused {
		return false, err
	}
	if b.previousControl.refusedComplete || !d.rec.Live() {
		return true, nil
	}
	return b.tableAccepts(d)
}

// tableAccepts reports whether the table accepts the row as its record has it. It writes the
// row and rolls that back. It is for files in which crdt_refused is not complete.
func (b *batch) tableAccepts(d difference) (fits bool, err error) {
	t := b.table(d.key.Table)
	if err := b.c.exec(b.ctx, "SAVEPOINT try"); err != nil {
		return false, err
	}
	defer func() {
		err = errors.Join(err, b.c.exec(b.ctx, "ROLLBACK TO try"), b.c.exec(b.ctx, "RELEASE try"))
	}()
	if err := b.restoreRow(d); err != nil {
		return false, err
	}
	rows, err := b.readValues(t, []*localChange{{key: d.key}})
	row := rows[d.key.PK]
	if err != nil || row == nil {
		return false, err
	}
	for i, f := range t.fields {
		cell := d.rec.Cell(f.name)
		if d.mask&t.bit(i) == 0 || cell.Stamp.IsZero() {
			continue
		}
		if same, err := b.c.matches(b.ctx, row[i], cell.Value, f.affinity); err != nil || !same {
			return false, err
		}
	}
	return true, nil
}

// restoreRow writes the row as its record has it.
func (b *batch) restoreRow(d difference) error {
	rec := d.rec
	rec.Key = d.key
	return b.writeTables([]change{{now: rec, writeTable: true, live: rec.Live()}})
}
