package replication

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// difference is the way in which a table may differ from that of a released file.
type difference struct {
	columns []string // whose values may change
	rows    string   // an SQL condition for the rows that may change, come or go
	grows   bool     // rows may be added
}

// differences has the tables that may differ. All others must be equal.
type differences map[string]difference

// with returns d with more tables, or with other differences for some of them.
func (d differences) with(more differences) differences {
	all := maps.Clone(d)
	maps.Copy(all, more)
	return all
}

const allRows = "TRUE"

// recordsOf returns the condition for the rows of crdt_rows and crdt_owners that belong to these tables.
func recordsOf(tables ...string) string {
	return "tbl IN (SELECT id FROM main.crdt_names WHERE name IN ('" + strings.Join(tables, "', '") + "'))"
}

// changedByStart is what a POP may change in its own file when it starts.
var changedByStart = differences{
	"crdt_control": {columns: []string{"epoch", "nonce", "version", "clock"}},
	"crdt_origins": {rows: "node = (SELECT node FROM main.crdt_control)"}, // it writes, after a crash in a new epoch
	"crdt_shown":   {rows: allRows},                                       // a copy of the heads, which it renews
	"crdt_names":   {grows: true},                                         // tables and columns of later releases
	"crdt_tables":  {rows: "name = 'registrations'", grows: true},         // it gets a column
	"crdt_inbox":   {grows: true},                                         // its writes that have no record yet
	"crdt_authors": {grows: true},

	// It reports its faults, and orders the certificates that are due.
	"pop_status":  {rows: "node = (SELECT node FROM main.crdt_control)"},
	"certs":       {columns: []string{"challenges", "pop", "started_ms", "ended_ms", "failures", "problem", "renew_ms"}},
	"crdt_rows":   {rows: recordsOf("pop_status", "certs")},
	"crdt_owners": {rows: recordsOf("pop_status", "certs")},
}

// changedByRestore is what a restore on a new machine leaves out: the POPs' keys, so that new POPs can take their names.
var changedByRestore = differences{
	"pop_keys":    {rows: allRows},
	"crdt_rows":   {rows: recordsOf("pop_keys")},
	"crdt_owners": {rows: recordsOf("pop_keys")},
}

// changedByNewPOP is what differs from a backup when a POP with a new name has restored it and has started.
var changedByNewPOP = changedByStart.with(differences{
	"crdt_control": {rows: allRows},
	"pop_keys":     {rows: allRows},
	"wg_pops":      {grows: true},
	"crdt_rows":    {rows: recordsOf("pop_status", "certs", "pop_keys"), grows: true},
	"crdt_owners":  {rows: recordsOf("pop_status", "certs", "pop_keys"), grows: true},
})

// columnsQuery prints each table of a file with its columns. It leaves out the telemetry, which a POP writes anew.
const columnsQuery = `SELECT m.name, group_concat(c.name, '|') FROM sqlite_schema m JOIN pragma_table_info(m.name) c
	WHERE m.type = 'table' AND m.sql NOT LIKE '%edgeproxy''s telemetry%' GROUP BY m.name`

// expectAllRows compares every row of every table of a released database with the database that today's
// program has made of it. That one may have more tables and columns.
func expectAllRows(t *testing.T, releasedDB, db string, allowed differences) {
	t.Helper()
	tables := strings.Fields(harness.RunSQL(t, releasedDB, columnsQuery))
	if len(tables) == 0 {
		t.Fatalf("%s has no tables", releasedDB)
	}
	script := fmt.Sprintf("ATTACH '%s' AS released;\n", strings.ReplaceAll(releasedDB, "'", "''"))
	for _, line := range tables {
		names := strings.Split(line, "|")
		script += compareTable(names[0], names[1:], allowed[names[0]])
	}
	for line := range strings.Lines(harness.RunSQL(t, db, script)) {
		t.Errorf("%.400s", line)
	}
}

// compareTable returns statements that print the rows in which a table of the schemas released and main differs.
func compareTable(table string, columns []string, allowed difference) string {
	var values []string
	for _, column := range columns {
		if !slices.Contains(allowed.columns, column) {
			values = append(values, `replace(quote("`+column+`"), char(10), ' ')`) // one line for each row
		}
	}
	rowsOf := func(schema string) string {
		return fmt.Sprintf("SELECT %s FROM %s.%s WHERE (%s) IS NOT TRUE", strings.Join(values, ", "), schema, table, cmp.Or(allowed.rows, "FALSE"))
	}
	const report = "SELECT 'the table %s has %s: ', * FROM (%s EXCEPT %s);\n"
	script := fmt.Sprintf(report, table, "lost", rowsOf("released"), rowsOf("main"))
	if !allowed.grows {
		script += fmt.Sprintf(report, table, "gained", rowsOf("main"), rowsOf("released"))
	}
	return script
}
