package mesh_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

var update = flag.Bool("update", false, "rewrite docs/reference/tables.md")

const referenceIntro = `# Tables

Each POP's ~routing.db~ has three kinds of tables:

* [Operators write](#tables-that-operators-write) the configuration, by commands, the API or ~sqlite3~. It is replicated to every POP.
* [POPs write](#tables-that-pops-write) their shared state, such as certificates. It is replicated too.
* [Load and health](#pops-load-and-health) are each POP's own copy, for reading.

The first column of a replicated table is its primary key. Its columns are TEXT, unless a type follows the name. ~edgeproxy status~ and ~edgeproxy check~ name invalid values.

A *boolean* is 1, on or true, or else 0, off or false. A *short* text has up to 255 bytes. A *count* is 0 to 2147483647. A *timestamp* is in milliseconds since 1970.
If a flag sets a column, the link leads to the description of that flag, and NULL means its default unless the row says otherwise. ~--host~ or ~--sni~ sets ~sni~.

This page is generated from the declarations in ~mesh/~: ~go test ./mesh -run TestReference -update~.

## How options work

A released table gets another column only with a step in the changelog. Later settings of services, backends and tokens are rows of the table
~options~. History and undo cover them.

~~~console
$ sqlite3 -cmd '.timeout 5000' routing.db "REPLACE INTO options VALUES ('services/db/restrict_private', 'on')"
$ sqlite3 -cmd '.timeout 5000' routing.db "DELETE FROM options WHERE id = 'services/db/restrict_private'"
~~~

A POP ignores an option that it does not know or whose value is invalid, and names it in ~status~. Options whose name begins
with ~restrict_~ fail closed instead: the POP serves the app at no listener, leaves the backend out, or rejects the token.

Commands and the API refuse an option that [a POP of the previous release](../internals/compatibility.md#the-protocol-number) does not know, unless you give ~--force~.
`

// writtenByCommands has the tables whose columns repeat the flags of the command that their help names.
var writtenByCommands = []string{"alerts", "tokens", "wg_peers"}

const referenceByPOPs = `
## Tables that POPs write

Commands such as ~cert list~ and ~history~ show these rows. A column that ends with ~_ms~ is a timestamp. The declarations in [~mesh/~](../../mesh) describe each column.

| table | content | columns |
|---|---|---|
`

// referenceTelemetry describes crdt/sqlite/telemetry.sql.
const referenceTelemetry = `
## POPs, load and health

Once a second, each POP copies [the reports of all POPs](../internals/design.md#health-and-load) into these tables, up to 1,000 changed rows at a time.
It overwrites an edit, and leaves the rows out of backups.

The tables are current only while the POP works, which ~edgeproxy healthcheck~ tells you. After a crash, or with a full disk, they keep their last values. A POP that stops deletes up to 1,000 rows.

~~~console
$ sqlite3 -cmd '.timeout 5000' routing.db "SELECT id, state, connections FROM mesh_backends WHERE NOT healthy"
~~~

### mesh_backends

A view with one row for each row of ~backends~. With ~--spread~, the replicas that this POP knows take the place of their row.

| column | meaning |
|---|---|
| ~id~, ~app~, ~region~, ~wg_ip~, ~port~, ~weight~, ~draining~, ~deleted~ | as in ~backends~ and ~backend_options~. A directory has a loopback address and port |
| ~state~ | as [~backend list~](commands.md#backend-list) shows it at this POP; NULL while the POP is stopped |
| ~healthy~ | 0 or 1, by the next table |
| ~checks_up~, ~checks_down~ | the number of POPs whose health check passes, or fails |
| ~soft_limit~, ~hard_limit~ | the backend's limits, or else those of its service |
| ~connections~, ~own~ | open connections of all POPs, and of this one |
| ~headroom~ | the hard limit minus ~connections~; NULL without a limit |
| ~replica_of~ | the ~id~ in ~backends~ of a replica, whose own ~id~ is ~ROW@ADDRESS~; otherwise NULL |

| ~state~ | ~healthy~ |
|---|---|
| ~up~, ~full~, ~unchecked~, ~ambiguous~, ~possible loop~ | 1 |
| ~down~, ~ejected~, ~hangs up early~, ~expired~, ~failing~, ~unresolved~, ~unhealthy~ | 0 |
| ~invalid~, and ~loop~ for the address of a POP; ~backend list~ warns of these rows | 0 |
| ~draining~, ~deleted~ | that of the state which the backend would otherwise have. A deleted backend has no health checks |
| NULL | 0 if the backend is disabled, and otherwise 1 |

POPs can differ, because each ejects backends by itself. A backend with ~--pop~ is ~down~ at the other POPs while that POP does not answer, or calls it ~unresolved~.
The state follows a change of a row within about two seconds, and a new row is ~up~ until then. To find the backends that take new clients, select ~state = 'up'~.

### pops

This POP, and those that have reported in the last 10 s.

| column | meaning |
|---|---|
| ~node~, ~region~ | the POP's name and region |
| ~self~ | 1 for the POP that has this file |
| ~connections~ | its open connections to all backends |
| ~incarnation~ | identifies its process; a later process has a greater number |
| ~seq~, ~seen_ms~ | number and timestamp of the report that last changed the row |

### backend_load

| column | meaning |
|---|---|
| ~pop~, ~backend~ | a POP and a backend to which it has connections |
| ~connections~ | their number |
| ~incarnation~, ~seq~ | as in ~pops~ |

### backend_health

| column | meaning |
|---|---|
| ~pop~, ~backend~ | a POP and a backend that it checks |
| ~up~, ~why~ | the result, 0 or 1, and its reason |
| ~since_ms~ | timestamp of the result's last change |

### backend_states

The view takes ~state~, ~healthy~ and ~replica_of~ from this table. It has a row for each ~backend~ that is not ~up~, and for each replica.
`

// TestReference checks that the page about tables is the one that follows from their declarations.
func TestReference(t *testing.T) {
	const path = "../docs/reference/tables.md"
	var page strings.Builder
	page.WriteString(strings.ReplaceAll(referenceIntro, "~", "`"))
	page.WriteString("\n## Tables that operators write\n")
	for _, table := range mesh.Tables {
		if !table.ByPOPs {
			fmt.Fprintf(&page, "\n### %s\n\n%s\n", table.Name, table.Help)
			if slices.Contains(writtenByCommands, table.Name) {
				fmt.Fprintf(&page, "Its columns are %s.\n", columnNames(table.Columns))
			} else {
				writeColumns(&page, table.Name, "column", table.Columns)
			}
			writeOptions(&page, table.Name, table.Options)
		}
	}
	page.WriteString(strings.ReplaceAll(referenceByPOPs, "~", "`"))
	for _, table := range mesh.Tables {
		if table.ByPOPs {
			fmt.Fprintf(&page, "| `%s` | %s | %s |\n", table.Name, table.Help, columnNames(table.Columns))
		}
	}
	page.WriteString(strings.ReplaceAll(referenceTelemetry, "~", "`"))
	if *update {
		if err := os.WriteFile(path, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); err != nil || string(have) != page.String() {
		t.Errorf("%s is out of date (%v): run go test ./mesh -run TestReference -update", path, err)
	}
}

// typedName returns the name of a column, and its type unless that is TEXT.
func typedName(c schema.Column) string {
	return strings.TrimSuffix("`"+c.Name+"` "+c.Field.Kind.SQL(), " TEXT")
}

func columnNames(columns []schema.Column) string {
	var names []string
	for _, c := range columns {
		names = append(names, typedName(c))
	}
	return strings.Join(names, ", ")
}

// writeOptions writes a table of options. Those that are plain switches share one sentence.
func writeOptions(page *strings.Builder, table string, options []schema.Column) {
	var switches []string
	var others []schema.Column
	for _, c := range options {
		if c.Flag != "" && c.Default == "off" && values(c.Field.Limits, "") == "boolean" {
			switches = append(switches, "`"+c.Name+"`")
		} else {
			others = append(others, c)
		}
	}
	writeColumns(page, table, "option", others)
	if switches != nil {
		fmt.Fprintf(page, "\nThese boolean options are named after their flags, and are off by default: %s.\n", strings.Join(switches, ", "))
	}
}

func writeColumns(page *strings.Builder, table, title string, columns []schema.Column) {
	if len(columns) == 0 {
		return
	}
	rows := [][]string{{title, "meaning", "values", "NULL"}}
	for _, c := range columns {
		name, help := "`"+c.Name+"`", meaning(table, c)
		if title != "option" {
			name = typedName(c)
		}
		null := c.Default
		if c.Flag != "" && c.New == nil { // the flag's help ends with it
			null = ""
		}
		rows = append(rows, []string{name, help, values(c.Field.Limits, help), null})
	}
	mergeIfSparse(rows, 2, " (%s)")
	mergeIfSparse(rows, len(rows[0])-1, "; NULL: %s")
	fmt.Fprintf(page, "\n| %s |\n|%s\n", strings.Join(rows[0], " | "), strings.Repeat("---|", len(rows[0])))
	for _, row := range rows[1:] {
		fmt.Fprintf(page, "| %s |\n", strings.Join(row, " | "))
	}
}

// meaning returns the help of a column, or a link to the flag that has this help.
func meaning(table string, c schema.Column) string {
	if c.Flag == "" || c.Flag == "sni" { // the commands show --host instead, with another text
		return strings.NewReplacer("`", "", "*", `\*`, ", in ms since 1970", " (timestamp)").Replace(c.Help)
	}
	command := "service-add"
	if strings.HasPrefix(table, "backend") {
		command = "backend-add"
	}
	return fmt.Sprintf("[`--%s`](commands.md#%s)", c.Flag, command)
}

// values returns the allowed values of a column, without what its row or the introduction says.
func values(limits, help string) string {
	if strings.Contains(help, limits) {
		return ""
	}
	terms := map[string]string{
		"1, on or true; 0, off or false": "boolean",
		"up to 255 bytes":                "short",
		"0 to 2147483647":                "count",
		"ms since 1970":                  "timestamp",
	}
	return cmp.Or(terms[limits], limits)
}

// mergeIfSparse removes a column if at least half of its cells are empty, and appends the others to the meaning
// in this format. The first row has the headings.
func mergeIfSparse(rows [][]string, column int, format string) {
	filled := slices.DeleteFunc(slices.Clone(rows[1:]), func(row []string) bool { return row[column] == "" })
	if 2*len(filled) > len(rows[1:]) {
		return
	}
	for _, row := range filled {
		row[1] += fmt.Sprintf(format, row[column])
	}
	for i, row := range rows {
		rows[i] = slices.Delete(row, column, column+1)
	}
}
