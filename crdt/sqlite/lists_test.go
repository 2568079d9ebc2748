package sqlite

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/history"
)

const routesID = "services/web/restrict_routes"

// newSite returns two POPs that have the service web. Each write is later than all before it.
func newSite(t *testing.T) (a, b *pop) {
	a, b = newRecordingPop(t, newPath(t), "a"), newRecordingPop(t, newPath(t), "b")
	now := wall()
	a.now = func() int64 { now += 1000; return now }
	b.now = a.now
	a.setLists("/ to=x", "x.test,old.test")
	b.pull(a, 1<<20)
	return a, b
}

// setLists writes the routes and the host names of web.
func (p *pop) setLists(routes, names string) {
	p.writeAs("ann", history.ViaCLI, func(tx *Tx) error {
		_ = tx.Put(Options, routesID, map[string]any{"value": routes}) // tx keeps the error
		return tx.Put(Services, "web", map[string]any{"sni": names})
	})
	p.takeLocalChanges()
}

func (p *pop) removeSite() {
	p.writeAs("ann", history.ViaCLI, func(tx *Tx) error {
		_, _ = tx.Delete(Options, routesID) // tx keeps the error
		_, err := tx.Delete(Services, "web")
		return err
	})
}

func (p *pop) wantLists(routes, names string) {
	p.t.Helper()
	img, err := p.Read(p.t.Context())
	if err != nil || len(img.Options) != 1 || img.Options[0][1] != routes || Services.Value(img.Services[0], "sni") != names {
		p.t.Fatalf("%s has %q and %v, %v; want %q and %s", p.life.Node, img.Options, img.Services, err, routes, names)
	}
}

func (p *pop) undoSkips(ids ...string) int {
	p.t.Helper()
	u, err := p.Undo(p.t.Context(), ids, history.Author{}, true, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	return len(u.Skipped)
}

func TestConcurrentChangesOfListsSurviveAndCanBeUndone(t *testing.T) {
	for _, partBytes := range []int{1, 1 << 20} {
		a, b := newSite(t)
		a.setLists("/ allow=DE to=x", "x.test,a.test")
		b.setLists("/ to=y", "x.test,old.test,b.test")
		a.pull(b, partBytes)
		a.wantLists("/ allow=DE to=y", "x.test,b.test,a.test")
		b.pull(a, partBytes)
		a.pull(b, partBytes)
		wantEqual(t, a, b)
		if changes := b.changes(ChangeQuery{}); len(changes) != 3 {
			t.Errorf("the history has %q", changes)
		}
		if skipped := b.undoSkips("a:2"); skipped != 0 {
			t.Errorf("undo skips %d values", skipped)
		}
		a.pull(b, 1<<20)
		a.wantLists("/ to=y", "x.test,b.test,old.test")
	}
}

func TestChangesInOrderNeedNoCorrection(t *testing.T) {
	a, b := newSite(t)
	for i := range 3 {
		a.setLists(fmt.Sprintf("/%d allow=DE", i), fmt.Sprintf("%d.test", i))
	}
	if b.pull(a, 1<<20); b.takeLocalChanges() != nil || b.replica.listResults != nil {
		t.Errorf("b has merged %v", b.replica.listResults)
	}
}

func TestUndoSkipsAnItemThatWasWrittenAgain(t *testing.T) {
	a, _ := newSite(t)
	for _, routes := range []string{"/ allow=DE to=x", "/ to=x", "/ allow=DE to=y"} {
		a.setLists(routes, "x.test,old.test")
	}
	if skipped := a.undoSkips("a:2"); skipped != 1 {
		t.Errorf("undo skips %d values", skipped)
	}
	a.wantLists("/ allow=DE to=y", "x.test,old.test")
}

func TestListsOfARemovedServiceStayAway(t *testing.T) {
	a, b := newSite(t)
	b.setLists("/ to=x\n/b to=y", "x.test,b.test")
	a.removeSite()
	if a.pull(b, 1<<20); a.digest().Tombstones != 2 {
		t.Errorf("a row is back: %+v", a.digest())
	}
	a.setLists("/new to=z", "new.test")
	b.pull(a, 1<<20)
	b.wantLists("/new to=z", "new.test")
}

// removeWhileChanged gives a site the routes before. It returns a POP that has removed it as a:3, while another has
// written the routes changed as b:1.
func removeWhileChanged(t *testing.T, before, changed string) *pop {
	a, b := newSite(t)
	a.setLists(before, "x.test")
	b.pull(a, 1<<20)
	a.removeSite()
	a.takeLocalChanges()
	b.setLists(changed, "x.test")
	a.pull(b, 1<<20)
	return a
}

func TestUndoneRemovalKeepsGuardsAndLaterChanges(t *testing.T) {
	for before, changed := range map[string]string{
		"/a allow=DE\n/b to=x":       "/a allow=DE\n/b to=y",
		"/a allow=DE to=x":           "/a allow=DE to=y",
		"/a allow=DE\n/b status=404": "/a allow=FR\n/b status=404",
		"/a allow=DE\n/b allow=DE":   "/a allow=DE",
		"/a allow=DE":                "/a allow=FR",
	} {
		a := removeWhileChanged(t, before, changed)
		if skipped := a.undoSkips("a:3"); skipped != 0 {
			t.Errorf("%q: undo skips %d values", before, skipped)
		}
		a.wantLists(changed, "x.test")
	}
}

func TestServiceStaysRemovedIfItsRoutesCannotReturn(t *testing.T) {
	const removed = "/ allow=DE to=x\n/b to=y"
	a, b := newSite(t)
	a.setLists(removed, "x.test")
	a.removeSite()
	a.takeLocalChanges()
	b.setLists("/ to=x\n/b redirect=/c", "x.test,old.test")
	a.pull(b, 1<<20)
	u, err := a.Undo(t.Context(), []string{"a:3"}, history.Author{}, true, nil)
	if err != nil || len(u.Writes) > 0 || u.Skipped[len(u.Skipped)-1].Reason != lacksRoutes {
		t.Fatalf("%+v, %v", u, err)
	}
	a.undoSkips("a:3", "b:1")
	a.wantLists(removed, "x.test")
}

func TestUndoOfTwoRemovalsRestoresTheRoutes(t *testing.T) {
	a, b := newSite(t)
	for _, p := range []*pop{a, b} {
		p.removeSite()
		p.takeLocalChanges()
	}
	a.pull(b, 1<<20)
	a.undoSkips("a:2", "b:1")
	a.wantLists("/ to=x", "x.test,old.test")
}

func TestUndoBesideAnUndoneRemovalKeepsTheRoutes(t *testing.T) {
	a, b := newSite(t)
	a.removeSite()
	a.undoSkips("a:2")
	b.setLists("/ to=y", "x.test,old.test")
	b.pull(a, 1<<20)
	b.undoSkips("b:1")
	b.wantLists("/ to=x", "x.test,old.test")
}

func TestAJoinInPartsReplaysNoOldChange(t *testing.T) {
	a, _ := newSite(t)
	a.setLists("/ to=y", "x.test")
	later := func() int64 { return wall() + 60_000 }
	c := newRecordingPopWithClock(t, newPath(t), "c", later)
	if c.pull(a, 1); c.replica.listResults != nil {
		t.Errorf("c has merged %v", c.replica.listResults)
	}
	c.wantLists("/ to=y", "x.test")
}
