package removals_test

import (
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/internal/removals"
	"github.com/edgeproxy/edgeproxy/mesh"
	"pgregory.net/rapid"
)

var (
	token   = crdt.Key{Table: "tokens", PK: crdt.PK(crdt.TextValue("ci"))}
	columns = mesh.Tables.Get(token.Table).Names()[1:]
)

// pop has the record of one row.
type pop struct {
	origin crdt.Origin
	isOld  bool // it writes the records that stored files from before 0.8 have: without marks and corrections
	seq    uint64
	record crdt.Record
}

func newPOP(name string) *pop {
	return &pop{origin: crdt.Origin{Node: name}, isOld: name == "old", record: crdt.Record{Key: token}}
}

func (p *pop) stamp(ms int) crdt.Stamp {
	p.seq++
	return crdt.Stamp{Time: crdt.At(int64(ms)), Origin: p.origin, Seq: p.seq}
}

func (p *pop) write(ms int, columns ...string) {
	stamp := p.stamp(ms)
	for _, c := range columns {
		p.record = crdt.Merge(p.record, crdt.Record{Cells: []crdt.Cell{{Column: c, Value: crdt.IntValue(int64(ms)), Stamp: stamp}}})
	}
}

func (p *pop) remove(ms int) {
	if p.record.Dead = p.stamp(ms); !p.isOld {
		p.record = removals.Mark(p.record)
	}
}

// receive merges a record, and reports whether that has changed anything.
func (p *pop) receive(rec crdt.Record) bool {
	merged := crdt.Merge(p.record, rec)
	if merged.Equal(p.record) {
		return false
	}
	if p.record = merged; !p.isOld {
		var changed bool
		if p.record, changed = removals.Correct(merged, p.origin, p.seq+1); changed {
			p.seq++
		}
	}
	return true
}

// run is a random history of inserts, updates, removals and exchanges among four POPs.
type run struct {
	pops                    []*pop
	sent                    []crdt.Record // each state that a POP has had
	lastInsert, lastRemoval int
}

func play(t *rapid.T, removers ...string) *run {
	r := &run{pops: []*pop{newPOP("a"), newPOP("b"), newPOP("old"), newPOP("z")}}
	for ms := range rapid.IntRange(1, 40).Draw(t, "steps") {
		p := rapid.SampledFrom(r.pops).Draw(t, "pop")
		switch step := rapid.SampledFrom([]string{"receive", "receive", "write", "remove"}).Draw(t, "step"); {
		case step == "receive" && r.sent != nil:
			p.receive(rapid.SampledFrom(r.sent).Draw(t, "record"))
		case !p.record.Live():
			p.write(ms+1, columns...)
			r.lastInsert = ms + 1
		case step == "remove" && slices.Contains(removers, p.origin.Node):
			p.remove(ms + 1)
			r.lastRemoval = ms + 1
		default: // never all columns, which would be an insert
			p.write(ms+1, rapid.SampledFrom([]string{"role", "revoked_ms", "of_an_operator"}).Draw(t, "column"))
		}
		r.sent = append(r.sent, p.record)
	}
	return r
}

func (r *run) settle(t *rapid.T) {
	for range 5 {
		busy := false
		for _, p := range r.pops {
			for _, q := range r.pops {
				busy = p.receive(q.record) || busy
			}
		}
		if !busy {
			return
		}
	}
	t.Fatal("the corrections do not end")
}

func TestARowExistsIfItsInsertIsLaterThanItsRemoval(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := play(t, "a", "b", "z")
		r.settle(t)
		for _, p := range r.pops {
			if want := r.lastInsert > r.lastRemoval; p.record.Live() != want || !p.record.Equal(r.pops[0].record) {
				t.Fatalf("%s has %+v, want the record of a, and live %v", p.origin, p.record, want)
			}
		}
	})
}

func TestOrderAndRepetitionDoNotMatter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r, late := play(t, "a", "b", "z"), newPOP("late")
		for _, rec := range rapid.Permutation(slices.Concat(r.sent, r.sent)).Draw(t, "order") {
			late.receive(rec)
			if again, changed := removals.Correct(late.record, late.origin, late.seq+1); changed {
				t.Fatalf("a second correction turns %+v into %+v", late.record, again)
			}
		}
		if want := r.lastInsert > r.lastRemoval; late.record.Live() != want {
			t.Fatalf("%+v, want live %v", late.record, want)
		}
	})
}

func TestStoredRemovalsWithoutAMarkAreNeverCorrected(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := play(t, "old")
		r.settle(t)
		if rec := r.pops[0].record; uint16(rec.Latest()) != 0 { // only a correction has a time between two milliseconds
			t.Fatalf("%+v", rec)
		}
	})
}

func TestAnInsertBeatsAllOlderColumnsOfItsTable(t *testing.T) {
	for _, table := range []string{"services", "backends", "tokens"} {
		all := mesh.Tables.Get(table).Names()[1:]
		for skipped := -1; skipped < len(all); skipped++ {
			p, written := newPOP("a"), slices.Clone(all)
			p.record.Table = table
			p.write(1, all...)
			p.remove(2)
			if skipped >= 0 {
				written = slices.Delete(written, skipped, skipped+1)
			}
			p.write(3, written...)
			// A new column fails this. Stored inserts lack it, so it needs an exception here.
			if rec, _ := removals.Correct(p.record, p.origin, 4); rec.Live() != (skipped < 0) {
				t.Errorf("%s after a write of %v: live %v", table, written, rec.Live())
			}
		}
	}
}

func TestUpdateRevivesAMarkedRowOfAnotherTable(t *testing.T) {
	a, b := newPOP("a"), newPOP("b")
	a.record.Table, b.record.Table = "client_rules", "client_rules"
	a.write(1, "action", "until_ms")
	b.receive(a.record)
	a.remove(2)
	b.write(3, "until_ms")
	if a.receive(b.record); !a.record.Live() {
		t.Errorf("%+v: the removal of a rule beats a new ban", a.record)
	}
}
