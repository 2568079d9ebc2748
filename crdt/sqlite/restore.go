package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// Restore writes the content of a copy into a database that a running daemon has open, in
// one transaction. Moving the copy over the file would be wrong: the next process to open
// it would use the log of the old file. If asWritten is set or the copy has no records, its
// rows count as written now, and rows that it lacks stay. Otherwise everything becomes as
// in the copy, and the daemon starts a new epoch.
func Restore(ctx context.Context, path, from string, asWritten bool) error {
	s := &Store{path: path, busyTimeout: busyTimeout}
	c, err := connect(ctx, uri(path, "rw"), busyTimeout)
	if err != nil {
		return s.explain("open", err)
	}
	defer c.Close()
	if _, err := c.ExecContext(ctx, "PRAGMA synchronous = FULL"); err != nil {
		return s.explain("open", err)
	}
	if _, err := c.ExecContext(ctx, "ATTACH ? AS copy", from); err != nil {
		return s.explain("restore", err)
	}
	r := restorer{ctx: ctx, c: c}
	has, err := r.columns("copy", "crdt_control")
	if err != nil {
		return s.explain("restore", err)
	}
	put := r.replaceAll
	if asWritten || len(has) == 0 {
		put = func() error {
			return withAuthor(ctx, func(*Tx) error { return r.mergeRows() })(&Tx{ctx: ctx, conn: c})
		}
	}
	for deadline := time.Now().Add(busyTimeout); ; {
		err := inTransaction(ctx, c, put)
		if !errors.Is(err, errPending) || time.Now().After(deadline) {
			return s.explain("restore", err)
		}
		if !loops.Sleep(ctx, 10*time.Millisecond) { // the daemon makes records of them
			return ctx.Err()
		}
	}
}

type restorer struct {
	ctx context.Context
	c   *conn
}

// replaceAll replaces the content of every table by that of the copy. It returns errPending
// while there are local changes without records: they were acknowledged, and must reach the
// mesh first.
func (r restorer) replaceAll() error {
	var pending int
	if err := r.c.QueryRowContext(r.ctx, "SELECT count(*) FROM main.crdt_inbox").Scan(&pending); err != nil {
		return err
	}
	if pending > 0 {
		return errPending
	}
	if _, err := r.c.ExecContext(r.ctx, "UPDATE main.crdt_control SET applying = 1"); err != nil {
		return err
	}
	names, err := r.tables()
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := r.replaceTable(name); err != nil {
			return err
		}
	}
	if _, err = r.c.ExecContext(r.ctx, "UPDATE main.crdt_control SET applying = 0, nonce = ''"); err != nil {
		return err
	}
	// Of a copy that has all changes, the file with its content has them too.
	var mark int32
	if err := r.c.QueryRowContext(r.ctx, "PRAGMA copy.application_id").Scan(&mark); err != nil || mark != fileMark("") {
		return err
	}
	_, err = r.c.ExecContext(r.ctx, fmt.Sprintf("PRAGMA main.application_id = %d", mark))
	return err
}

// tables returns the operator's tables and the replica's. The control row, which disables
// the triggers, comes last.
func (r restorer) tables() (names []string, err error) {
	for _, t := range tables {
		names = append(names, t.Name)
	}
	err = r.c.eachRow(r.ctx, func(rows *sql.Rows) error {
		var name string
		err := rows.Scan(&name)
		names = append(names, name)
		return err
	}, `SELECT name FROM main.sqlite_schema WHERE type = 'table' AND name LIKE 'crdt\_%' ESCAPE '\' AND name <> 'crdt_control'`)
	return append(names, "crdt_control"), err
}

func (r restorer) replaceTable(name string) error {
	shared, err := r.commonColumns(name)
	if err != nil {
		return err
	}
	if name == "crdt_control" {
		// Only the columns that belong to the records. The rest of the row stays, including
		// applying.
		_, err := r.c.ExecContext(r.ctx, `UPDATE main.crdt_control SET (node, epoch, version, clock) =
			(SELECT node, epoch, version, max(clock, main.crdt_control.clock) FROM copy.crdt_control WHERE id = 1)`)
		return err
	}
	if _, err := r.c.ExecContext(r.ctx, "DELETE FROM main."+quoteName(name)); err != nil {
		return err
	}
	if len(shared) == 0 {
		return nil // the copy does not have this table
	}
	list := strings.Join(shared, ", ")
	_, err = r.c.ExecContext(r.ctx, fmt.Sprintf("INSERT INTO main.%s (%s) SELECT %s FROM copy.%s", quoteName(name), list, list, quoteName(name)))
	return err
}

// mergeRows writes the copy's rows as an operator would, with active triggers. Triggers
// ignore rows that do not change, but the mesh may have newer values that have not arrived
// here yet. So mergeRows also records each row of the copy as completely written.
func (r restorer) mergeRows() error {
	for _, t := range tables {
		if managedByPOPs(t.Name) {
			continue
		}
		shared, err := r.commonColumns(t.Name)
		if err != nil {
			return err
		}
		if len(shared) == 0 {
			continue
		}
		key := quoteName(t.Columns[0])
		var sets []string
		for _, column := range shared {
			if column != key {
				sets = append(sets, column+" = excluded."+column)
			}
		}
		list := strings.Join(shared, ", ")
		_, err = r.c.ExecContext(r.ctx, fmt.Sprintf("INSERT INTO main.%s (%s) SELECT %s FROM copy.%s WHERE %s IS NOT NULL ON CONFLICT (%s) DO UPDATE SET %s",
			quoteName(t.Name), list, list, quoteName(t.Name), key, key, strings.Join(sets, ", ")))
		if err != nil {
			return err
		}
		_, err = r.c.ExecContext(r.ctx, fmt.Sprintf("INSERT INTO main.crdt_inbox (tbl, pk, at, mask) SELECT ?, %s, julianday('now'), -1 FROM copy.%s WHERE %s IS NOT NULL",
			key, quoteName(t.Name), key), t.Name)
		if err != nil {
			return err
		}
	}
	return nil
}

// commonColumns returns the columns that the table has in both files, quoted.
func (r restorer) commonColumns(name string) ([]string, error) {
	inMain, err := r.columns("main", name)
	if err != nil {
		return nil, err
	}
	inCopy, err := r.columns("copy", name)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(inMain, func(c string) bool { return !slices.Contains(inCopy, c) }), nil
}

func (r restorer) columns(schema, table string) (names []string, err error) {
	err = r.c.eachRow(r.ctx, func(rows *sql.Rows) error {
		var name string
		err := rows.Scan(&name)
		names = append(names, quoteName(strings.ToLower(name)))
		return err
	}, "SELECT name FROM pragma_table_info(?, ?)", table, schema)
	return names, err
}
