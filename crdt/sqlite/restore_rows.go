package sqlite

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// RowRestore has the options of RestoreRows. The zero value writes the rows that differ, and deletes none.
type RowRestore struct {
	// AsWritten also writes the rows that do not differ, because the mesh may have newer values that have not arrived yet.
	AsWritten bool
	// Prune deletes the rows that the backup lacks. It leaves alone the tables that the backup lacks.
	Prune bool
}

// RestoreRows writes the operator's rows of a backup into a database, as one change of the author in ctx. Tokens and
// registered backends stay as they are. It reports whether any row has differed. A daemon may run on the database.
func RestoreRows(ctx context.Context, db, backup string, how RowRestore) (hasChanged bool, err error) {
	err = withCopy(ctx, db, backup, func(r restorer) error {
		write := withAuthor(ctx, func(*Tx) (err error) {
			hasChanged, err = r.writeTables(how)
			return err
		})
		return inTransaction(ctx, r.c, func() error { return write(&Tx{ctx: ctx, conn: r.c}) })
	})
	return hasChanged, err
}

// writeTables writes as an operator would, with active triggers. The triggers capture only the rows that differ.
func (r restorer) writeTables(how RowRestore) (hasChanged bool, err error) {
	var restored []Table
	for _, t := range tables {
		columns, err := r.columns("copy", t.Name)
		if err != nil {
			return false, err
		}
		if len(columns) > 0 && !managedByPOPs(t.Name) {
			restored = append(restored, t)
		}
	}
	if err := r.listRegistered(); err != nil {
		return false, err
	}
	before, err := r.countCaptured()
	if err != nil {
		return false, err
	}
	for _, t := range restored {
		if how.Prune { // first, because other rows may get the values of a unique column
			if err := r.pruneTable(t); err != nil {
				return false, err
			}
		}
		if err := r.writeTable(t); err != nil {
			return false, err
		}
	}
	hasServices := slices.ContainsFunc(restored, func(t Table) bool { return t.Name == Services.Name })
	if how.Prune && hasServices {
		if err := r.closeUnknownApps(); err != nil {
			return false, err
		}
	}
	after, err := r.countCaptured()
	if err != nil || !how.AsWritten {
		return after > before, err
	}
	for _, t := range restored {
		const all = "INSERT INTO main.crdt_inbox (tbl, pk, at, mask) SELECT ?, %s, julianday('now'), -1 FROM copy.%s WHERE %s"
		if err := r.c.exec(r.ctx, fmt.Sprintf(all, quoteName(t.Columns[0]), t.Name, isOperatorsRow(t)), t.Name); err != nil {
			return false, err
		}
	}
	return after > before, nil
}

func (r restorer) countCaptured() (n int, err error) {
	err = r.c.QueryRowContext(r.ctx, "SELECT count(*) FROM main.crdt_inbox").Scan(&n)
	return n, err
}

// listRegistered fills the table temp.registered with the backends that an agent has registered in either file.
func (r restorer) listRegistered() error {
	if err := r.c.exec(r.ctx, "CREATE TEMP TABLE registered AS SELECT id FROM main.registrations WHERE id IS NOT NULL"); err != nil {
		return err
	}
	return unlessTableIsMissing(r.c.exec(r.ctx, "INSERT INTO temp.registered SELECT id FROM copy.registrations WHERE id IS NOT NULL"))
}

// isOperatorsRow returns the condition for the rows of a table that belong to no token and no registered backend. Without
// its registration, a backend would never expire, and would refuse its agent.
func isOperatorsRow(t Table) string {
	const ownerOfOption = "rtrim(id, replace(id, '/', ''))" // up to its last slash
	key := quoteName(t.Columns[0])
	switch owner, _ := mesh.Tables.Owner(t.Name, ""); {
	case t.Name == Options.Name:
		return "id NOT GLOB 'tokens/*' AND " + ownerOfOption + " NOT IN (SELECT 'backends/' || id || '/' FROM temp.registered)"
	case owner == Backends.Name:
		return key + " IS NOT NULL AND " + key + " NOT IN temp.registered"
	}
	return key + " IS NOT NULL"
}

// writeTable inserts or updates the copy's rows.
func (r restorer) writeTable(t Table) error {
	shared, err := r.commonColumns(t.Name)
	if err != nil {
		return err
	}
	key, list := quoteName(t.Columns[0]), strings.Join(shared, ", ")
	var sets []string
	for _, column := range slices.DeleteFunc(shared, func(column string) bool { return column == key }) {
		sets = append(sets, column+" = excluded."+column)
	}
	const upsert = "INSERT INTO main.%[1]s (%[2]s) SELECT %[2]s FROM copy.%[1]s WHERE %[3]s ON CONFLICT (%[4]s) DO UPDATE SET %[5]s"
	return r.c.exec(r.ctx, fmt.Sprintf(upsert, t.Name, list, isOperatorsRow(t), key, strings.Join(sets, ", ")))
}

// pruneTable deletes the rows that the copy lacks.
func (r restorer) pruneTable(t Table) error {
	condition := isOperatorsRow(t)
	if t.Name == DefaultApps.Name {
		// An app that the copy does not know stays closed, because its agents may return.
		const app = "substr(id, length('" + mesh.MarkClosed + "') + 1)"
		condition = "id NOT GLOB '" + mesh.MarkClosed + "*' OR " + app + " IN (SELECT app FROM copy.backends) OR '" +
			mesh.MarkServed + "' || " + app + " IN (SELECT id FROM copy.default_apps)"
	}
	const absent = "DELETE FROM main.%[1]s WHERE (%[3]s) AND NOT EXISTS (SELECT 1 FROM copy.%[1]s c WHERE c.%[2]s = main.%[1]s.%[2]s)"
	return r.c.exec(r.ctx, fmt.Sprintf(absent, t.Name, quoteName(t.Columns[0]), condition))
}

// closeUnknownApps takes the apps of registered backends off the default listener, unless the copy has backends of them
// or serves them there. These backends stay, but their service and its guards may be gone.
func (r restorer) closeUnknownApps() error {
	const insert = `INSERT OR IGNORE INTO main.default_apps (id, was_served)
		SELECT DISTINCT ?1 || app, 1 FROM main.backends
		WHERE id IN temp.registered AND app NOT IN (SELECT app FROM copy.backends WHERE app IS NOT NULL)`
	columns, err := r.columns("copy", DefaultApps.Name)
	if err != nil {
		return err
	}
	if len(columns) == 0 {
		return r.c.exec(r.ctx, insert, mesh.MarkClosed)
	}
	return r.c.exec(r.ctx, insert+" AND NOT EXISTS (SELECT 1 FROM copy.default_apps WHERE id = ?2 || app)", mesh.MarkClosed, mesh.MarkServed)
}
