package sqlite

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// If one letter in the stored text of a table or trigger changes, SQLite still accepts the
// file, but a column may be missing. Two facts distinguish such damage from an operator's
// edits: only edgeproxy changes its own tables, and SQLite does not rename or drop a column
// that a trigger uses.

// checkReplicaSchema returns the first fault of the replica's tables and triggers, or "".
func checkReplicaSchema(ctx context.Context, c *conn) (wrong string, err error) {
	if k, err := columnsOf(ctx, c, "crdt_control"); err != nil || len(k) == 0 {
		return "", err // not a replica yet
	}
	tables, err := replicaColumns()
	if err != nil {
		return "", err
	}
	for table, want := range tables {
		have, err := columnsOf(ctx, c, table)
		if err != nil {
			return "", err
		}
		if lacks := missingColumns(want, have); len(have) > 0 && len(lacks) > 0 {
			return fmt.Sprintf("%s lacks %s", table, strings.Join(lacks, ", ")), nil
		}
	}
	_, err = c.queryRow(ctx, []any{&wrong}, `SELECT type || ' ' || name || ' is not what its text says' FROM sqlite_schema
		WHERE (name LIKE 'crdt\_%' ESCAPE '\' OR sql LIKE '% crdt\_%' ESCAPE '\' AND type <> 'view')
			AND sql IS NOT NULL AND (instr(sql, name) = 0 OR type NOT IN ('table', 'index', 'trigger', 'view'))
		UNION ALL SELECT 'what the triggers of ' || name || ' know cannot be read' FROM crdt_tables WHERE NOT json_valid(columns)
		LIMIT 1`)
	return wrong, err
}

// replicaColumns returns the columns of the replica's tables, as in a new file.
var replicaColumns = sync.OnceValues(func() (map[string][]column, error) {
	ctx := context.Background()
	c, err := connect(ctx, ":memory:", "memory", 0)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if _, err := c.ExecContext(ctx, replicaSchema); err != nil {
		return nil, err
	}
	all := map[string][]column{}
	var names []string
	err = c.eachRow(ctx, func(rows *sql.Rows) error {
		var name string
		err := rows.Scan(&name)
		names = append(names, name)
		return err
	}, "SELECT name FROM sqlite_schema WHERE type = 'table'")
	for _, name := range names {
		if err == nil {
			all[name], err = columnsOf(ctx, c, name)
		}
	}
	return all, err
})

// missingColumns returns the columns of want that have does not contain, or that are part
// of the key in one of them only.
func missingColumns(want, have []column) (missing []string) {
	for _, w := range want {
		if !slices.Contains(have, w) {
			missing = append(missing, w.name)
		}
	}
	return missing
}

// usedByTrigger reports whether one of our triggers uses one of the columns. If the table lacks
// it, the file is damaged: SQLite would not have let an operator drop the column.
func usedByTrigger(ctx context.Context, c *conn, table string, columns []string) (bool, error) {
	var n int
	for _, col := range columns {
		found, err := c.queryRow(ctx, []any{&n}, `SELECT 1 FROM sqlite_schema WHERE type = 'trigger' AND lower(tbl_name) = ? AND name LIKE 'crdt\_%' ESCAPE '\'
			AND instr(lower(sql), ?) LIMIT 1`, table, quoteName(col))
		if found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// hasDamagedKeyType reports whether a table has our triggers, although the type of its key cannot be replicated.
// Such a table never gets triggers, and ALTER TABLE cannot change the type of a column.
func hasDamagedKeyType(ctx context.Context, c *conn, t Table) (bool, error) {
	var kind string
	_, err := c.queryRow(ctx, []any{&kind}, "SELECT type FROM pragma_table_info(?) WHERE pk > 0", t.Name)
	if err != nil || canBeKey(kind) {
		return false, err
	}
	return usedByTrigger(ctx, c, t.Name, t.Columns[:1])
}
