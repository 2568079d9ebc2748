package sqlite

import (
	"context"
	"database/sql"
	"strings"
)

// copiedRecords is the content of the replica's tables in a file that was replaced. If
// edgeproxy did not write the new file, these records continue there, so that only rows
// that differ count as new writes.
type copiedRecords struct {
	tables map[string]copiedTable
}

type copiedTable struct {
	columns []string
	values  []any
}

// replicaTables are the tables that copiedRecords contains.
var replicaTables = []string{"crdt_tables", "crdt_origins", "crdt_names", "crdt_rows", "crdt_owners", "crdt_quarantine"}

// copyRecordsLocked reads the replica's tables from the file that is still open, after
// another file took its name. If something cannot be read it copies nothing, and all rows
// of the new file count as written now.
func (s *Store) copyRecordsLocked(ctx context.Context) {
	if s.replica == nil || s.writer == nil || !s.replica.started {
		return
	}
	k := &copiedRecords{tables: map[string]copiedTable{}}
	control, err := readControl(ctx, s.writer)
	if err != nil || !control.found || control.nonce != s.replica.Life.Nonce {
		return
	}
	for _, table := range replicaTables {
		var t copiedTable
		err := s.writer.eachRow(ctx, func(rows *sql.Rows) (err error) {
			if t.columns == nil {
				if t.columns, err = rows.Columns(); err != nil {
					return err
				}
			}
			row, err := scanRow(rows, make([]any, len(t.columns)))
			t.values = append(t.values, row...)
			return err
		}, "SELECT * FROM "+table)
		if err != nil {
			return
		}
		k.tables[table] = t
	}
	s.replica.copied = k
	// lastRows must not be behind these records, or its rows would count as edits.
	if img, err := (rowReader{s.writer, s.readOnly}).read(ctx, Moment{}, Moment{}, changeSet{unknown: true}); err == nil {
		s.lastRows.update(img)
	}
}

// write inserts the records into the new file.
func (k *copiedRecords) write(ctx context.Context, c *conn) error {
	b := &batch{ctx: ctx, c: c}
	for _, table := range replicaTables {
		t := k.tables[table]
		if len(t.columns) == 0 {
			continue
		}
		err := b.execRows(t.values, len(t.columns), func(n int) string {
			return "INSERT INTO " + table + " (" + strings.Join(t.columns, ", ") + ") VALUES " + tuples(n, len(t.columns))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
