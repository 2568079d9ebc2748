package sqlite

import (
	"fmt"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
)

func (p *pop) states() []crdt.Sum { return must(p.States(p.t.Context(), nil)) }

func TestStatesAfterChangesEqualThoseOfTheFile(t *testing.T) {
	p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
	for i, statement := range []string{
		"INSERT INTO backends (id) VALUES ('a'), ('b'), ('c')", "UPDATE backends SET port = 1", "DELETE FROM backends WHERE id = 'a'",
		"INSERT INTO backends (id) VALUES ('a')", "UPDATE backends SET id = 'd' WHERE id = 'b'",
	} {
		raw(t, p.path, statement)
		put(t, p.Store, fmt.Sprint("own-", i))
		p.takeLocalChanges()
		q.pull(p, 1000)
		atWriter, atPeer := p.states(), q.states()
		if p.check(); !slices.Equal(atWriter, p.states()) || !slices.Equal(atPeer, p.states()) {
			t.Errorf("after %s, the sums are not those of the records", statement)
		}
	}
}

func TestVanishedRecordIsRepairedAfterACheck(t *testing.T) {
	p, q := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
	put(t, p.Store, "a", "b")
	p.takeLocalChanges()
	q.pull(p, 1000)
	lost := backend("a")
	raw(t, q.path, fmt.Sprintf("DELETE FROM crdt_rows WHERE pk = x'%x'", lost.PK))
	withoutTriggers(t, q, "DELETE FROM backends WHERE id = 'a'")
	if q.check(); p.states()[lost.Bucket()] == q.states()[lost.Bucket()] {
		t.Fatal("the sums do not show that a record is missing")
	}
	must(q.Apply(t.Context(), "sa", crdt.Delta{Records: must(p.Bucket(t.Context(), []int{lost.Bucket()})), Repair: true}))
	wantIDs(t, q.Store, "a", "b")
	if !slices.Equal(p.states(), q.states()) {
		t.Error("the sums differ after the repair")
	}
}

func TestWriteMakesItsRecordsInOneTransaction(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	put(t, p.Store, "first") // marks the life as dirty, which needs a sync of another file
	p.takeLocalChanges()
	before := p.Commits().All
	put(t, p.Store, "a", "b")
	d := must(p.Fold(t.Context()))
	if commits := p.Commits().All - before; commits != 1 || !slices.ContainsFunc(d.Records, func(r crdt.Record) bool { return r.Key == backend("b") }) {
		t.Errorf("%d commits, and the records %v", commits, d.Records)
	}
}
