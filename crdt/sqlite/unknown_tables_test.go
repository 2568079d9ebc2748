package sqlite

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"pgregory.net/rapid"
)

// futureTable is a table of a newer edgeproxy, which also has a new column colour.
var futureTable = Table{Name: "tomorrow", Columns: []string{"id", "what", "much"}}

// withFutureSchema calls open as an edgeproxy with that schema.
func withFutureSchema(open func()) {
	tablesNow, schemaNow := tables, schemaSQL
	defer func() { tables, schemaSQL = tablesNow, schemaNow }()
	tables = append(slices.Clone(tables), futureTable)
	tables[1].Columns = append(slices.Clone(tables[1].Columns), "colour")
	tables[1].addedColumns = append(slices.Clone(tables[1].addedColumns), addedColumn{"colour", "TEXT"})
	schemaSQL += "CREATE TABLE IF NOT EXISTS tomorrow (id TEXT PRIMARY KEY, what TEXT, much INTEGER);"
	open()
}

// newFuturePop returns a POP with that schema.
func newFuturePop(t testing.TB, node string) (p *pop) {
	t.Helper()
	withFutureSchema(func() { p = newPop(t, newPath(t), node) })
	return p
}

// upgrade stops a POP, and starts a newer one with its file.
func upgrade(t testing.TB, p *pop) (f Findings) {
	t.Helper()
	if err := errors.Join(p.End(t.Context()), p.Close()); err != nil {
		t.Fatal(err)
	}
	withFutureSchema(func() {
		p.Store = openStore(t, p.path)
		p.begin()
		f = p.check()
	})
	return f
}

const futureRows = "SELECT group_concat(id || '=' || ifnull(what, '') || '=' || ifnull(much, ''), ' ') FROM (SELECT * FROM tomorrow ORDER BY id)"
const colours = "SELECT group_concat(id || '=' || ifnull(country, '') || '=' || ifnull(colour, ''), ' ') FROM (SELECT * FROM backend_options ORDER BY id)"

// TestNewerPOPs: two POPs with a new table and a new column agree through a POP that has
// neither, and that writes the same rows at random. After an upgrade, it shows the same
// content.
func TestNewerPOPs(t *testing.T) {
	needs.Slow(t)
	n := 0
	checkProperty(t, func(t testing.TB, r *rapid.T) {
		if n++; testing.Short() && n > 3 || n > 10 { // each check opens three files
			return
		}
		a, old, c := newFuturePop(t, "a"), newPop(t, newPath(t), "old"), newFuturePop(t, "c")
		exchange := func() {
			for _, pair := range [][2]*pop{{a, old}, {c, old}, {a, old}} {
				for _, p := range pair {
					p.takeLocalChanges()
				}
				pair[0].pull(pair[1], 300)
				if got := pair[1].pull(pair[0], 300); len(got.Refused) > 0 {
					r.Fatalf("%s refuses %v", pair[1].life.Node, got.Refused)
				}
			}
		}
		for range rapid.IntRange(1, 12).Draw(r, "steps") {
			id := fmt.Sprintf("row-%d", rapid.IntRange(0, 3).Draw(r, "row"))
			value := rapid.IntRange(0, 99).Draw(r, "value")
			from := rapid.SampledFrom([]*pop{a, c}).Draw(r, "from")
			switch rapid.IntRange(0, 4).Draw(r, "what") {
			case 0:
				raw(t, from.path, fmt.Sprintf("INSERT INTO tomorrow VALUES ('%s', 'w', %d) ON CONFLICT (id) DO UPDATE SET much = excluded.much", id, value))
			case 1:
				raw(t, from.path, "DELETE FROM tomorrow WHERE id = '"+id+"'")
			case 2:
				raw(t, from.path, fmt.Sprintf("INSERT INTO backend_options (id, colour) VALUES ('%s', 'c%d') ON CONFLICT (id) DO UPDATE SET colour = excluded.colour", id, value))
			case 3:
				raw(t, old.path, fmt.Sprintf("INSERT INTO backend_options (id, country) VALUES ('%s', 'B%d') ON CONFLICT (id) DO UPDATE SET country = excluded.country", id, value))
			case 4:
				exchange()
			}
		}
		exchange()
		rows, options := cell(t, a.path, futureRows), cell(t, a.path, colours)
		if got := cell(t, c.path, futureRows); got != rows {
			r.Fatalf("through the older one %q became %q", rows, got)
		}
		if got := cell(t, c.path, colours); got != options {
			r.Fatalf("through the older one %q became %q", options, got)
		}
		if d, e := a.digest(), old.digest(); d.Sum != e.Sum {
			r.Fatalf("the older one prints %v, the newer %v", e, d)
		}
		if f := upgrade(t, old); len(f.Restored) > 0 || f.Edited > 0 {
			r.Fatalf("upgraded: %+v", f)
		}
		if records := old.takeLocalChanges(); len(records) > 0 {
			r.Fatalf("the upgrade writes %s", newestColumns(records))
		}
		if got := cell(t, old.path, futureRows); got != rows {
			r.Fatalf("upgraded it shows %q, want %q", got, rows)
		}
		if got := cell(t, old.path, colours); got != options {
			r.Fatalf("upgraded it shows %q, want %q", got, options)
		}
	})
}

// unknownRecord returns a record of a table that no POP here knows.
func unknownRecord(table, id string, seq uint64, size int) crdt.Record {
	key := crdt.Key{Table: table, PK: crdt.PK(crdt.TextValue(id), crdt.IntValue(int64(seq)))} // a key of two columns, which is allowed
	return crdt.Record{Key: key, Cells: []crdt.Cell{{Column: "x", Value: crdt.TextValue(strings.Repeat("x", size)),
		Stamp: crdt.Stamp{Time: crdt.At(wall()), Origin: crdt.Origin{Node: "new", Epoch: 1}, Seq: seq}}}}
}

// TestUnknownTableLimits: records of unknown tables are limited in size and in number of
// tables, and the error names the limit. Records of undeclared tables are refused.
func TestUnknownTableLimits(t *testing.T) {
	needs.Slow(t)
	p := newPop(t, newPath(t), "sa")
	apply := func(declared bool, records ...crdt.Record) crdt.Applied {
		t.Helper()
		d := crdt.Delta{Records: records, Declared: map[string]bool{}}
		for _, rec := range records {
			d.Declared[rec.Table] = declared
		}
		a, err := p.Apply(t.Context(), "new", d)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	if a := apply(false, unknownRecord("strange", "a", 1, 10)); len(a.Refused) != 1 || !strings.Contains(a.Refused[0].Error(), `this POP has no table "strange"`) {
		t.Fatalf("undeclared: %+v", a)
	}
	for i := range maxUnknownTables + 10 {
		// A row of a known table does not count.
		a := apply(true, backendRecord(crdt.Origin{Node: "new", Epoch: 1}, uint64(500+i), 1), unknownRecord(fmt.Sprintf("table-%d", i), "a", uint64(i+1), 10))
		if full := i >= maxUnknownTables; full != (len(a.Refused) == 1) || full && !strings.Contains(a.Refused[0].Error(), "at most 64 such tables") {
			t.Fatalf("table %d: %+v", i, a.Refused)
		}
	}
	if got := len(p.Tables()); got != len(tables)+maxUnknownTables {
		t.Errorf("%d tables are declared", got)
	}
	const size = 30 << 10
	taken, r := 0, rand.New(rand.NewPCG(1, 2))
	for seq := uint64(1000); ; seq += 100 {
		var records []crdt.Record
		for i := range uint64(100) {
			records = append(records, unknownRecord(fmt.Sprintf("table-%d", r.IntN(5)), "big", seq+i, size))
		}
		a := apply(true, records...)
		if taken += 100 - len(a.Refused); len(a.Refused) > 0 {
			if !strings.Contains(a.Refused[0].Error(), "MiB of such tables") {
				t.Fatal(a.Refused[0])
			}
			break
		}
		if taken*size > 2*maxUnknownBytes {
			t.Fatalf("%d MiB were taken", taken*size>>20)
		}
	}
	if taken*size < maxUnknownBytes/2 {
		t.Errorf("only %d MiB were taken", taken*size>>20)
	}
	// Existing records can still be written and deleted. Otherwise this POP would bring
	// them back.
	gone := unknownRecord("table-0", "a", 1, 10)
	gone.Dead = crdt.Stamp{Time: gone.Latest() + 1, Origin: gone.Cells[0].Stamp.Origin, Seq: 1 << 40}
	if a := apply(true, gone); len(a.Refused) > 0 || len(a.Changed) != 1 {
		t.Errorf("deleted where there is no more room: %+v", a)
	}
	put(t, p.Store, "row") // known tables are not affected
	if got := newestColumns(p.takeLocalChanges()); !strings.HasPrefix(got, "row ") {
		t.Errorf("new records: %q", got)
	}
}

// TestUnknownKeysWithoutRow: records of an unknown table can have keys that its rows cannot
// have. The upgraded POP starts anyway, and skips them.
func TestUnknownKeysWithoutRow(t *testing.T) {
	old := newPop(t, newPath(t), "old")
	strange := unknownRecord("tomorrow", "a", 1, 10)
	a, err := old.Apply(t.Context(), "new", crdt.Delta{Records: []crdt.Record{strange}, Declared: map[string]bool{"tomorrow": true}})
	if err != nil || len(a.Changed) != 1 {
		t.Fatal(a, err)
	}
	upgrade(t, old)
	if got := cell(t, old.path, "SELECT count(*) FROM tomorrow"); got != "0" {
		t.Errorf("%s rows", got)
	}
}
