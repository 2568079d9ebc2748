package sqlite

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// A file that was made by hand says nothing about the tables that it lacks. If such a file takes the place of the open one,
// these tables keep their rows. Otherwise a file with only backends would delete the services that guard them.
// cp destroys the old file, so the rows must come from memory.

// lastRows has the rows of the open file as they were read last, except the table backends and the rows of agents.
type lastRows struct {
	rest       *Image                  // the tables that are not about backends; nil before the first read
	ofBackends map[string][]rowOfTable // the further rows of each backend
}

type rowOfTable struct {
	table string
	row   []any
}

// update takes over the rows of an image.
func (l *lastRows) update(img *Image) {
	l.rest = img.At.rest
	if img.Changed == nil || l.ofBackends == nil {
		l.ofBackends = map[string][]rowOfTable{}
	}
	for _, id := range img.Changed {
		delete(l.ofBackends, id)
	}
	for _, part := range []imageTable{{BackendOptions, &img.BackendOptions}, {BackendPops, &img.BackendPops}, {optionsOfBackends, &img.NamedOfBackends}} {
		for _, row := range *part.rows {
			if id, isText := part.table.backendOf(row).(string); isText {
				l.ofBackends[id] = append(l.ofBackends[id], rowOfTable{part.table.Name, row})
			}
		}
	}
	for _, row := range img.Registrations { // an agent writes them again
		id, _ := row[0].(string)
		delete(l.ofBackends, id)
	}
}

// byTable returns the rows by the name of their table. It leaves out those that each POP writes about itself.
func (l *lastRows) byTable() map[string][][]any {
	all := map[string][][]any{}
	if l.rest == nil {
		return all
	}
	for _, part := range l.rest.tables() {
		if name := part.table.Name; len(*part.rows) > 0 && !ownerOnly(name) && name != PopKeys.Name {
			all[name] = slices.Clone(*part.rows)
		}
	}
	for _, rows := range l.ofBackends {
		for _, r := range rows {
			all[r.table] = append(all[r.table], r.row)
		}
	}
	return all
}

// keepLackingTablesLocked gives a file without records the tables that it lacks, with the rows of the file before.
func (s *Store) keepLackingTablesLocked(ctx context.Context) error {
	if s.replica == nil {
		return nil
	}
	k, err := readControl(ctx, s.writer)
	if err != nil || k.found {
		return s.explain("open", err)
	}
	rows := s.lastRows.byTable()
	var lacking []string
	for name := range rows {
		columns, err := columnsOf(ctx, s.writer, name)
		if err != nil {
			return s.explain("open", err)
		}
		if len(columns) == 0 {
			lacking = append(lacking, name)
		}
	}
	if len(lacking) == 0 {
		return nil
	}
	slices.Sort(lacking)
	err = inTransaction(ctx, s.writer, func() error { // an empty table would count as the operator's
		for _, name := range lacking {
			if err := createWithRows(ctx, s.writer, name, rows[name]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return s.explain(fmt.Sprintf("add the tables that the new file lacks (%s) to", strings.Join(lacking, ", ")), err)
	}
	s.replica.keptTables = lacking
	return nil
}

// createWithRows creates one of the operator's tables, and inserts rows.
func createWithRows(ctx context.Context, c *conn, name string, rows [][]any) error {
	if _, err := c.ExecContext(ctx, mesh.Tables.Get(name).DDL()); err != nil {
		return err
	}
	columns, b := declared(name).Columns, &batch{ctx: ctx, c: c}
	return b.execRows(slices.Concat(rows...), len(columns), func(n int) string {
		return "INSERT OR IGNORE INTO " + name + " (" + strings.Join(columns, ", ") + ") VALUES " + tuples(n, len(columns))
	})
}
