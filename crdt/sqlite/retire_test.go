package sqlite

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func endedOrigin(i int) crdt.Origin {
	return crdt.Origin{Node: fmt.Sprintf("edge-%08x", uint32(i)*2654435761), Epoch: uint32(1 + i)}
}

// withRetiredPOPs returns a POP that has retired n origins. Only the first has a record.
func withRetiredPOPs(t *testing.T, n int) *pop {
	p := newPop(t, newPath(t), "p")
	d := crdttest.NewReplica(endedOrigin(0)).Write(backend("b"), crdt.At(wall()), map[string]crdt.Value{"weight": crdt.IntValue(1)})
	for i := 1; i < n; i++ {
		d.Ranges = append(d.Ranges, crdt.Range{Origin: endedOrigin(i), To: 5})
	}
	must(p.Apply(t.Context(), "peer", d))
	if retired := must(p.Retire(t.Context(), must(p.Heads(t.Context())))); retired != n {
		t.Fatalf("%d of %d origins are retired", retired, n)
	}
	return p
}

func TestWornFileKeepsEveryHeadAndFewOrigins(t *testing.T) {
	needs.Slow(t)
	const ended = 19_000
	p := withRetiredPOPs(t, ended)
	p.restart(t, true, func() {})
	heads, wanted := must(p.Heads(t.Context())), crdt.VersionVector{endedOrigin(0): 1}
	if origins := cell(t, p.path, "SELECT count(*) FROM crdt_origins"); len(heads) != 2 || origins != "3" {
		t.Errorf("%s origins, and %d heads", origins, len(heads))
	}
	for i := 1; i < ended; i++ {
		wanted[endedOrigin(i)] = 5
	}
	if all := must(p.WithRetired(t.Context(), heads, wanted)); !all.Covers(wanted) {
		t.Errorf("%d heads are lost", len(all.Missing(wanted)))
	}
	if p.table() == "" || cell(t, p.path, "PRAGMA user_version") != "1" {
		t.Error("the row is lost, or the format has changed")
	}
}

func TestPeerCannotChangeOrDeleteAList(t *testing.T) {
	p := withRetiredPOPs(t, 3)
	before := p.digest()
	_, otherList, _ := retirement.Encode([]crdt.Range{{Origin: endedOrigin(9), To: 1}})
	liar, now := crdttest.NewReplica(crdt.Origin{Node: "liar", Epoch: 100}), crdt.At(wall()+1)
	for marker := range retirement.Markers(must(p.Heads(t.Context()))) {
		key := retirement.Key(marker)
		for _, d := range []crdt.Delta{
			liar.Write(key, now, map[string]crdt.Value{retirement.Column: crdt.BlobValue(otherList)}),
			liar.Write(key, now, map[string]crdt.Value{retirement.Column: crdt.TextValue("nonsense")}),
			liar.Delete(key, now),
		} {
			d.Declared = map[string]bool{key.Table: true}
			if a := must(p.Apply(t.Context(), "liar", d)); len(a.Refused) != 1 {
				t.Errorf("%v is not refused", d.Records)
			}
		}
	}
	if p.restart(t, true, func() {}); p.digest() != before || p.CanRetire(t.Context()) != nil {
		t.Errorf("the list has changed: %v", p.CanRetire(t.Context()))
	}
}

// TestOwnEpochsOutlastTheirRetirement: the first one says which changes of routes are older than the POP.
func TestOwnEpochsOutlastTheirRetirement(t *testing.T) {
	p := newPop(t, newPath(t), "p")
	first := must(p.Origin(t.Context()))
	put(t, p.Store, "b")
	p.takeLocalChanges()
	p.restart(t, false, func() {})
	raw(t, p.path, "DELETE FROM backends")
	p.takeLocalChanges()
	must(p.Apply(t.Context(), "peer", crdt.Delta{Ranges: []crdt.Range{{Origin: endedOrigin(7), To: 1}}}))
	must(p.Collect(t.Context(), must(p.Heads(t.Context()))))
	must(p.Retire(t.Context(), must(p.Heads(t.Context()))))
	retired := cell(t, p.path, "SELECT group_concat(node || '/' || epoch) FROM crdt_origins WHERE collected = -1")
	if rows := len(p.all()); retired != first.String() || rows != 1 {
		t.Errorf("the file has %d records and the retired origins %q, want only the list and %s", rows, retired, first)
	}
}

// TestPeerCannotFillTheVectorWithMarkers: no hello could hold it. A list that replaces them is still taken.
func TestPeerCannotFillTheVectorWithMarkers(t *testing.T) {
	p, liar := newPop(t, newPath(t), "p"), crdttest.NewReplica(crdt.Origin{Node: "liar", Epoch: 1})
	send := func(heads []crdt.Range) {
		marker, list, _ := retirement.Encode(heads)
		d := liar.Write(retirement.Key(marker), crdt.At(wall()), map[string]crdt.Value{retirement.Column: crdt.BlobValue(list)})
		d.Declared = map[string]bool{retirement.Table: true}
		must(p.Apply(t.Context(), "liar", crdt.Delta{Ranges: heads}))
		must(p.Apply(t.Context(), "liar", d))
	}
	markers := func() crdt.VersionVector { return retirement.Markers(must(p.Heads(t.Context()))) }
	for i := range maxMarkers + 5 {
		send([]crdt.Range{{Origin: endedOrigin(i), To: 1}})
	}
	if n := len(markers()); n != maxMarkers {
		t.Errorf("there are %d markers", n)
	}
	if send(crdt.VersionVector{}.Missing(markers())); len(markers()) != 1 {
		t.Errorf("%d markers are left", len(markers()))
	}
}
