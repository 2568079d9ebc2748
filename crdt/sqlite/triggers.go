package sqlite

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt"
)

//go:embed replica.sql
var replicaSchema string

// replicatedTable is a table whose rows have records. Its columns are those in this file,
// including columns that the operator added.
type replicatedTable struct {
	Table
	key    string   // name of the key column, quoted
	fields []field  // the other columns, in the file's order
	byName []int    // indexes of fields, sorted by name
	unique []string // per unique index of the operator's: the condition for a row that has the values of NEW
}

// field is a column that is not the key.
type field struct {
	name         string // in lower case, as in records
	quoted       string
	affinity     affinity
	defaultValue crdt.Value // value in rows that are older than the column
}

// lastBit is the highest bit of a mask. It stands for that column and all after it.
const lastBit = 62

func (t *replicatedTable) bit(i int) int64 { return 1 << min(i, lastBit) }

func (t *replicatedTable) fieldIndex(name string) int {
	return slices.IndexFunc(t.fields, func(f field) bool { return f.name == name })
}

// columnNames returns the columns in the order of a mask's bits.
func (t *replicatedTable) columnNames() []string {
	names := make([]string, len(t.fields))
	for i, f := range t.fields {
		names[i] = f.name
	}
	return names
}

// selectList returns the key and the columns for a SELECT. The + stops the drivers from
// converting values by the declared type of their column.
func (t *replicatedTable) selectList() string {
	var b strings.Builder
	b.WriteString("+" + t.key)
	for _, f := range t.fields {
		b.WriteString(", +" + f.quoted)
	}
	return b.String()
}

// canBeKey reports whether a column of this declared type can be the primary key of a replicated table.
func canBeKey(kind string) bool {
	class := affinityOf(kind)
	return class == affText || class == affBlob
}

// describeTable reads the columns of a table.
func describeTable(ctx context.Context, c *conn, table Table) (*replicatedTable, error) {
	t := &replicatedTable{Table: table, key: quoteName(table.Columns[0])}
	presets := map[int]string{}
	rows, err := c.QueryContext(ctx, "SELECT name, type, pk, dflt_value FROM pragma_table_xinfo(?) WHERE hidden = 0", table.Name)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var name, kind string
		var pk int
		var preset sql.NullString
		if err := rows.Scan(&name, &kind, &pk, &preset); err != nil {
			return nil, err
		}
		if pk > 0 {
			if !canBeKey(kind) {
				return nil, fmt.Errorf("cannot replicate table %s: %w: its primary key %s is of type %s and must be TEXT; make the table as in sql/create_routing_db.sql and copy the rows",
					table.Name, ErrShape, name, kind)
			}
			t.key = quoteName(name)
			continue
		}
		f := field{name: strings.ToLower(name), quoted: quoteName(name), affinity: affinityOf(kind)}
		cell := crdt.Cell{Column: f.name, Stamp: crdt.Stamp{Time: 1, Origin: crdt.Origin{Node: "n"}, Seq: 1}}
		probe := crdt.Record{Table: table.Name, PK: crdt.PK(crdt.TextValue("")), Cells: []crdt.Cell{cell}}
		if probe.Check() != nil {
			continue // no peer accepts this name
		}
		if preset.Valid {
			presets[len(t.fields)] = preset.String
		}
		t.fields = append(t.fields, f)
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	rows.Close()
	if t.unique, err = uniqueIndexes(ctx, c, table.Name); err != nil {
		return nil, err
	}
	for i := range t.fields {
		t.byName = append(t.byName, i)
	}
	slices.SortFunc(t.byName, func(i, j int) int { return strings.Compare(t.fields[i].name, t.fields[j].name) })
	for i, expression := range presets {
		var v any
		if err := c.QueryRowContext(ctx, "SELECT "+expression).Scan(&v); err == nil {
			if value, err := crdt.ValueOf(v); err == nil {
				t.fields[i].defaultValue, _ = c.storedValue(ctx, value, t.fields[i].affinity)
			}
		}
	}
	return t, nil
}

// uniqueIndexes returns a condition for each unique index but the primary key's, which is
// true for the row that has the same values as NEW. Indexes on expressions are left out.
func uniqueIndexes(ctx context.Context, c *conn, table string) (conditions []string, err error) {
	index, condition, part, known := "", "", "", true
	end := func() {
		if condition != "" && known {
			conditions = append(conditions, condition+part)
		}
		condition, known = "", true
	}
	err = c.eachRow(ctx, func(rows *sql.Rows) error {
		var name, collation string
		var column, text sql.NullString
		var partial bool
		if err := rows.Scan(&name, &column, &collation, &partial, &text); err != nil {
			return err
		}
		if name != index {
			end()
			if index, part = name, ""; partial {
				part, known = indexCondition(text.String)
				part = " AND (" + part + "\n)" // it can end with a comment
			}
		}
		if condition != "" {
			condition += " AND "
		}
		condition += fmt.Sprintf("%s COLLATE %s = NEW.%s", quoteName(column.String), quoteName(collation), quoteName(column.String))
		known = known && column.Valid
		return nil
	}, `SELECT l.name, x.name, x.coll, l.partial, s.sql FROM pragma_index_list(?) l, pragma_index_xinfo(l.name) x LEFT JOIN sqlite_schema s ON s.type = 'index' AND s.name = l.name
		WHERE l."unique" AND l.origin <> 'pk' AND x.key ORDER BY l.name, x.seqno`, table)
	end()
	return conditions, err
}

// indexCondition returns the condition of a partial index, which follows the list of columns
// in the statement that created it.
func indexCondition(statement string) (condition string, found bool) {
	depth, quote := 0, byte(0)
	for i := range len(statement) {
		switch b := statement[i]; {
		case quote != 0:
			if b == quote {
				quote = 0
			}
		case b == '\'' || b == '"' || b == '`':
			quote = b
		case b == '[':
			quote = ']'
		case b == '(':
			depth++
		case b == ')':
			if depth--; depth == 0 { // of the columns
				rest := strings.TrimSpace(statement[i+1:])
				if len(rest) < 6 || !strings.EqualFold(rest[:5], "WHERE") {
					return "", false
				}
				return strings.TrimSpace(rest[5:]), true
			}
		}
	}
	return "", false
}

// replaceTriggers is part of the names of the triggers for rows that REPLACE removes because
// of an operator's unique index: SQLite runs no DELETE trigger for these. They run before
// the row is written, and record the rows in its way. A row that is still there afterwards
// has not changed.
const replaceTriggers = "_replace_"

// triggers returns the statements that create the table's triggers, by name, starting as
// SQLite stores them. Triggers only append: the conflict clause of a user's INSERT OR …
// overrides the ones inside triggers, so there must be no conflicts.
func (t *replicatedTable) triggers() map[string]string {
	all := map[string]string{}
	add := func(suffix, event, when string, bodies ...string) {
		name := "crdt_" + t.Name + "_" + suffix
		all[name] = fmt.Sprintf("CREATE TRIGGER %s %s ON %s WHEN (SELECT applying FROM crdt_control WHERE id = 1) = 0 AND %s BEGIN %s END",
			name, event, quoteName(t.Name), when, strings.Join(bodies, " "))
	}
	entry := func(row, mask string) string {
		return fmt.Sprintf("INSERT INTO crdt_inbox (tbl, pk, at, mask) SELECT '%s', %s.%s, julianday('now'), %s WHERE %s.%s IS NOT NULL;",
			t.Name, row, t.key, mask, row, t.key)
	}
	var differs []string
	bits := map[int64][]string{}
	var order []int64
	for i, f := range t.fields {
		d := fmt.Sprintf("OLD.%s IS NOT NEW.%s", f.quoted, f.quoted)
		differs = append(differs, d)
		if bits[t.bit(i)] == nil {
			order = append(order, t.bit(i))
		}
		bits[t.bit(i)] = append(bits[t.bit(i)], d)
	}
	var mask []string
	for _, bit := range order {
		mask = append(mask, fmt.Sprintf("(%s) * %d", strings.Join(bits[bit], " OR "), bit))
	}
	k := t.key
	add("insert", "AFTER INSERT", fmt.Sprintf("NEW.%s IS NOT NULL", k), entry("NEW", "-1"))
	add("delete", "AFTER DELETE", fmt.Sprintf("OLD.%s IS NOT NULL", k), entry("OLD", "0"))
	add("rename", "AFTER UPDATE", fmt.Sprintf("OLD.%s IS NOT NEW.%s", k, k), entry("OLD", "0"), entry("NEW", "-1"))
	if len(t.fields) > 0 {
		add("update", "AFTER UPDATE", fmt.Sprintf("OLD.%s IS NEW.%s AND (%s)", k, k, strings.Join(differs, " OR ")), entry("NEW", strings.Join(mask, " + ")))
	}
	if len(t.unique) > 0 {
		inTheWay := func(row string) (bodies []string) {
			for _, condition := range t.unique {
				bodies = append(bodies, fmt.Sprintf("INSERT INTO crdt_inbox (tbl, pk, at, mask) SELECT '%s', %s, julianday('now'), 0 FROM %s WHERE %s AND %s IS NOT %s.%s;",
					t.Name, k, quoteName(t.Name), condition, k, row, k))
			}
			return bodies
		}
		add(replaceTriggers[1:]+"insert", "BEFORE INSERT", "1", inTheWay("NEW")...)
		add(replaceTriggers[1:]+"update", "BEFORE UPDATE", "1", inTheWay("OLD")...)
	}
	return all
}

// lacksTriggers reports whether a trigger is missing that every table has.
func (t *replicatedTable) lacksTriggers(installed map[string]string) bool {
	for name := range t.triggers() {
		if installed[name] == "" && !strings.Contains(name, replaceTriggers) {
			return true
		}
	}
	return false
}

// currentTriggers returns the table's triggers in the file.
func (t *replicatedTable) currentTriggers(ctx context.Context, c *conn) (map[string]string, error) {
	have := map[string]string{}
	rows, err := c.QueryContext(ctx, "SELECT name, sql FROM sqlite_schema WHERE type = 'trigger' AND name LIKE 'crdt\\_%' ESCAPE '\\' AND lower(tbl_name) = lower(?)", t.Name)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var name, text string
		if err := rows.Scan(&name, &text); err != nil {
			return nil, err
		}
		have[name] = text
	}
	return have, rows.Err()
}

func (t *replicatedTable) isEmpty(ctx context.Context, c *conn) (empty bool, err error) {
	_, err = c.queryRow(ctx, []any{&empty}, "SELECT NOT EXISTS (SELECT 1 FROM "+quoteName(t.Name)+")")
	return empty, err
}

// previousColumns returns the columns for which the triggers in the file were made.
func (t *replicatedTable) previousColumns(ctx context.Context, c *conn) (columns []string, known bool, err error) {
	var text string
	known, err = c.queryRow(ctx, []any{&text}, "SELECT columns FROM crdt_tables WHERE name = ?", t.Name)
	if err == nil && known {
		err = json.Unmarshal([]byte(text), &columns)
	}
	return columns, known, err
}

// installTriggers replaces the triggers in the file. Their names may also be in use at a renamed table, which has
// taken its triggers along.
func (t *replicatedTable) installTriggers(ctx context.Context, c *conn, have map[string]string) error {
	obsolete := t.triggers()
	maps.Copy(obsolete, have)
	for name := range obsolete {
		if _, err := c.ExecContext(ctx, "DROP TRIGGER IF EXISTS "+quoteName(name)); err != nil {
			return err
		}
	}
	for _, text := range t.triggers() {
		if _, err := c.ExecContext(ctx, text); err != nil {
			return err
		}
	}
	columns, err := json.Marshal(t.columnNames())
	if err != nil {
		return err
	}
	return c.exec(ctx, "INSERT INTO crdt_tables (name, columns) VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET columns = excluded.columns", t.Name, string(columns))
}
