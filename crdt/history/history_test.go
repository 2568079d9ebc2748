package history_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"pgregory.net/rapid"
)

// table is a table in memory with the columns a and b.
type table struct {
	records map[crdt.Key]crdt.Record
	clock   crdt.Time
}

// write sets columns of a row and returns the change. With nil columns it deletes the row.
func (t *table) write(id string, columns map[string]crdt.Value) (history.Row, bool) {
	t.clock++
	key := crdt.Key{Table: "t", PK: crdt.PK(crdt.TextValue(id))}
	before := t.records[key]
	before.Key = key
	stamp := crdt.Stamp{Time: t.clock, Origin: crdt.Origin{Node: "us-1"}, Seq: uint64(t.clock)}
	after := crdt.Record{Key: key, Dead: before.Dead}
	switch {
	case columns == nil && !before.Live():
		return history.Row{}, false
	case columns == nil:
		after.Dead, after.Cells = stamp, before.Cells
	default:
		for _, name := range []string{"a", "b"} {
			cell := before.Cell(name)
			if value, set := columns[name]; set || !before.Live() {
				cell = crdt.Cell{Column: name, Value: value, Stamp: stamp}
			}
			after.Cells = append(after.Cells, cell)
		}
	}
	t.records[key] = after
	return history.Diff(crdt.TextValue(id), before, after)
}

// rows returns the existing rows as text, by primary key.
func (t *table) rows() map[string]string {
	all := map[string]string{}
	for key, rec := range t.records {
		if rec.Live() {
			all[key.PK] = fmt.Sprint(rec.Cell("a").Value, rec.Cell("b").Value)
		}
	}
	return all
}

func (t *table) current(key crdt.Key) crdt.Record { return t.records[key] }

func (t *table) apply(writes []history.Row) {
	for _, w := range writes {
		var columns map[string]crdt.Value
		if w.Exists {
			columns = map[string]crdt.Value{}
			for _, c := range w.Cells {
				columns[c.Column] = c.New
			}
		}
		t.write(w.Key.Any().(string), columns)
	}
}

// writes makes random changes. It returns them, and the rows before the first change and after each
// one.
func writes(t *rapid.T, to *table) (changes []history.Row, states []map[string]string) {
	states = append(states, to.rows())
	for range rapid.IntRange(1, 12).Draw(t, "writes") {
		columns := map[string]crdt.Value{}
		for _, name := range []string{"a", "b"} {
			if v := rapid.IntRange(0, 3).Draw(t, name); v > 0 {
				columns[name] = crdt.IntValue(int64(v))
			}
		}
		id := rapid.SampledFrom([]string{"x", "y"}).Draw(t, "row")
		now := to.records[crdt.Key{Table: "t", PK: crdt.PK(crdt.TextValue(id))}]
		maps.DeleteFunc(columns, func(name string, v crdt.Value) bool { return now.Live() && now.Cell(name).Value == v }) // the triggers record no write without a change
		if now.Live() && len(columns) == 0 || rapid.IntRange(0, 3).Draw(t, "delete") == 0 {
			columns = nil
		}
		if r, changed := to.write(id, columns); changed {
			changes, states = append(changes, r), append(states, to.rows())
		}
	}
	return changes, states
}

// TestUndoLatest checks that undoing all changes since some moment restores the rows of that
// moment, and that undoing the undo restores the present rows.
func TestUndoLatest(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rows := &table{records: map[crdt.Key]crdt.Record{}, clock: 10}
		changes, states := writes(t, rows)
		from := rapid.IntRange(0, len(changes)).Draw(t, "from")
		before := maps.Clone(rows.records)
		undo, skipped := history.Undo(changes[from:], rows.current)
		if len(skipped) > 0 {
			t.Fatalf("skipped %v", skipped)
		}
		now := rows.rows()
		rows.apply(undo)
		if got := rows.rows(); !maps.Equal(got, states[from]) {
			t.Fatalf("%v, want %v", got, states[from])
		}
		var undone []history.Row
		for _, w := range undo {
			key := crdt.Key{Table: "t", PK: crdt.PK(w.Key)}
			if r, changed := history.Diff(w.Key, before[key], rows.records[key]); changed {
				undone = append(undone, r)
			}
		}
		redo, skipped := history.Undo(undone, rows.current)
		rows.apply(redo)
		if got := rows.rows(); len(skipped) > 0 || !maps.Equal(got, now) {
			t.Fatalf("%v after the undo of the undo, want %v; skipped %v", got, now, skipped)
		}
	})
}

// TestUndoLeavesLaterWrites checks that later writes are kept when a change is undone, and that the
// reason is returned.
func TestUndoLeavesLaterWrites(t *testing.T) {
	one, two := crdt.IntValue(1), crdt.IntValue(2)
	for _, c := range []struct {
		name           string
		before, change map[string]crdt.Value // nil: no row
		later          func(*table)
		want           string // after the undo; "": no row
		skipped        string
	}{
		{"nothing later", map[string]crdt.Value{"a": one, "b": one}, map[string]crdt.Value{"a": two, "b": two}, func(*table) {}, "11", ""},
		{"one column", map[string]crdt.Value{"a": one, "b": one}, map[string]crdt.Value{"a": two, "b": two},
			func(t *table) { t.write("x", map[string]crdt.Value{"a": crdt.IntValue(3)}) }, "31", "a changed since"},
		{"written again with the same value", map[string]crdt.Value{"a": one}, map[string]crdt.Value{"a": two},
			func(t *table) { t.write("x", map[string]crdt.Value{"a": two}) }, "2NULL", "a changed since"},
		{"deleted", map[string]crdt.Value{"a": one}, map[string]crdt.Value{"a": two}, func(t *table) { t.write("x", nil) }, "", " deleted since"},
		{"an insert that was changed", nil, map[string]crdt.Value{"a": two}, func(t *table) { t.write("x", map[string]crdt.Value{"b": one}) }, "21", " changed since"},
		{"an insert that was deleted", nil, map[string]crdt.Value{"a": two}, func(t *table) { t.write("x", nil) }, "", ""},
		{"a delete", map[string]crdt.Value{"a": one}, nil, func(t *table) { t.write("x", map[string]crdt.Value{"a": two}) }, "2NULL", " added again since"},
		{"a delete whose record is gone", map[string]crdt.Value{"a": one}, nil, func(t *table) { clear(t.records) }, "1NULL", ""},
		{"a delete of a row without values", map[string]crdt.Value{}, nil, func(*table) {}, "NULLNULL", ""},
	} {
		rows := &table{records: map[crdt.Key]crdt.Record{}, clock: 10}
		if c.before != nil {
			rows.write("x", c.before)
		}
		change, changed := rows.write("x", c.change)
		if !changed {
			t.Fatal(c.name)
		}
		c.later(rows)
		writes, skipped := history.Undo([]history.Row{change}, rows.current)
		rows.apply(writes)
		var reasons []string
		for _, s := range skipped {
			reasons = append(reasons, s.Column+" "+string(s.Reason))
		}
		got := strings.ReplaceAll(rows.rows()[crdt.PK(crdt.TextValue("x"))], " ", "")
		if got != c.want || strings.Join(reasons, ", ") != c.skipped {
			t.Errorf("%s: %q, skipped %q; want %q, %q", c.name, got, reasons, c.want, c.skipped)
		}
	}
}

func encode(rows []history.Row) [][]byte {
	var e history.Encoder
	for i := range rows {
		e.Add(&rows[i])
	}
	return e.Parts()
}

// TestEncode checks that decoded rows are the same, that parts fit into records, and that only
// values too long for a part are left out.
func TestEncode(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	noise := func(n int) string {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte('!' + random.IntN(90))
		}
		return string(b)
	}
	var rows []history.Row
	for i := range 5000 {
		rows = append(rows, history.Row{Table: "backends", Key: crdt.TextValue(fmt.Sprint("web-", i)), Time: crdt.At(int64(i)), Existed: i%3 > 0, Exists: i%3 < 2, Before: 7,
			Cells: []history.Cell{{Column: "app", New: crdt.TextValue(noise(i % 80)), OldTime: 5}, {Column: "port", Old: crdt.IntValue(-1), New: crdt.RealValue(1.5)}}})
	}
	rows[77].Cells[0].Old = crdt.BlobValue([]byte(noise(60_000)))
	var back []history.Row
	for _, part := range encode(rows) {
		if len(part) > crdt.MaxRecord-1000 {
			t.Fatalf("a part of %d bytes fits into no record", len(part))
		}
		some, err := history.Decode(part)
		if err != nil {
			t.Fatal(err)
		}
		back = append(back, some...)
	}
	rows[77].TooLong, rows[77].Cells = true, nil
	if got, want := fmt.Sprintf("%#v", back), fmt.Sprintf("%#v", rows); got != want {
		t.Error("other rows came back")
	}
}

// FuzzDecode checks that Decode does not panic: parts come from other POPs.
func FuzzDecode(f *testing.F) {
	for _, part := range encode([]history.Row{{Table: "t", Key: crdt.TextValue("x"), Exists: true, Cells: []history.Cell{{Column: "a", New: crdt.IntValue(1)}}}}) {
		f.Add(part)
	}
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, part []byte) {
		rows, err := history.Decode(part)
		if err == nil {
			encode(rows)
		}
	})
}
