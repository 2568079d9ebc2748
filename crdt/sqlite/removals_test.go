package sqlite

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	addDB    = "INSERT INTO services (app, listen) VALUES ('db', ':5432')"
	removeDB = "DELETE FROM services WHERE app = 'db'"
	updateDB = "UPDATE services SET health_check = 'tcp' WHERE app = 'db'"
)

// newPOPsWithDB returns POPs that have the service db. Each write is later than all before it.
func newPOPsWithDB(t *testing.T, names ...string) (pops []*pop) {
	now := wall()
	for _, name := range names {
		p := newRecordingPop(t, newPath(t), name)
		p.now = func() int64 { now += 1000; return now }
		if pops = append(pops, p); len(pops) == 1 {
			p.run(addDB)
		}
		p.pull(pops[0], 1<<20)
	}
	return pops
}

// run executes statements as another program, and makes records of them.
func (p *pop) run(statements ...string) {
	p.t.Helper()
	raw(p.t, p.path, statements...)
	p.takeLocalChanges()
}

func (p *pop) wantDB(exists bool) {
	p.t.Helper()
	if got := cell(p.t, p.path, "SELECT count(*) FROM services WHERE app = 'db'") == "1"; got != exists {
		p.t.Fatalf("%s has the service: %v", p.life.Node, got)
	}
}

func (p *pop) wantNotes(words ...string) {
	p.t.Helper()
	notes := p.ConflictNotes(time.UnixMilli(p.now()))
	for i := range max(len(notes), len(words)) {
		if len(notes) != len(words) || !strings.Contains(notes[i].Text, words[i]) {
			p.t.Fatalf("%s has the notes %+v, want %q", p.life.Node, notes, words)
		}
	}
}

func TestAnInsertThatArrivesLateWinsOverTheCorrection(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b", "c")
	a, b, c := pops[0], pops[1], pops[2]
	a.run(removeDB)
	c.pull(a, 1<<20)
	a.run(addDB)
	b.run(updateDB)
	b.pull(c, 1<<20)
	b.wantDB(false)
	b.wantNotes("service db was removed at a, so its change at b is lost")
	a.pull(b, 1<<20)
	a.wantDB(true)
	b.pull(a, 1<<20)
	b.wantDB(true)
	b.wantNotes()
}

// TestUpdateAfterTheRemovalWasCollected: the update loses only if it has met the removal.
func TestUpdateAfterTheRemovalWasCollected(t *testing.T) {
	for _, hasMet := range []bool{true, false} {
		pops := newPOPsWithDB(t, "a", "b")
		a, b, key := pops[0], pops[1], crdt.Key{Table: Services.Name, PK: crdt.PK(crdt.TextValue("db"))}
		a.run(removeDB)
		b.run(updateDB)
		update := b.all()[key]
		if hasMet {
			update = crdt.Merge(update, a.all()[key])
		}
		if n := must(a.Collect(t.Context(), must(a.Heads(t.Context())))); n != 1 {
			t.Fatalf("%d tombstones were collected", n)
		}
		must(a.Apply(t.Context(), "b", crdt.Delta{Records: []crdt.Record{update}}))
		a.wantDB(!hasMet)
	}
}

func TestAnAgentsBackendSurvivesItsExpiryAtAnotherPOP(t *testing.T) {
	for _, hadStaticOne := range []bool{false, true} {
		pops := newPOPsWithDB(t, "a", "b")
		a, b := pops[0], pops[1]
		if hadStaticOne {
			a.run("INSERT INTO backends (id) VALUES ('x')")
			a.run("DELETE FROM backends")
		}
		a.run("INSERT INTO backends (id) VALUES ('x')", "INSERT INTO registrations (id) VALUES ('x')")
		b.pull(a, 1<<20)
		a.run("DELETE FROM registrations", "DELETE FROM backends")
		b.run("UPDATE backends SET weight = 2")
		a.pull(b, 1<<20)
		b.pull(a, 1<<20)
		wantIDs(t, a.Store, "x")
		wantEqual(t, a, b)
		b.wantNotes()
	}
}

// TestAnInsertAtAPOPThatLacksColumns: an operator has added a column at b, and has made the table anew at a.
func TestAnInsertAtAPOPThatLacksColumns(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	b.run("ALTER TABLE services ADD COLUMN team TEXT")
	b.run("UPDATE services SET team = 'data'")
	a.pull(b, 1<<20)
	a.run(removeDB)
	a.run("DROP TABLE services", "CREATE TABLE services (app TEXT PRIMARY KEY, health_check TEXT, panic_threshold INTEGER, soft_limit INTEGER, hard_limit INTEGER)")
	a.run("INSERT INTO services (app) VALUES ('db')")
	b.pull(a, 1<<20)
	a.pull(b, 1<<20)
	a.wantDB(true)
	b.wantDB(true)
}

func TestARowWithAllColumnsInUseCanBeRemoved(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	for i := len(Services.Columns) - 1; i < maxColumns; i++ {
		raw(t, a.path, fmt.Sprintf("ALTER TABLE services ADD COLUMN c%d", i))
	}
	a.takeLocalChanges()
	a.run("REPLACE INTO services (app) VALUES ('db')")
	a.run(removeDB)
	b.pull(a, 1<<20)
	b.wantDB(false)
}

func TestANoteOutlastsARestartAndEndsWithTheNextChangeOfItsApp(t *testing.T) {
	needs.Slow(t)
	const addBackend = "INSERT INTO backends (id, app) VALUES ('%[1]s-1', '%[1]s')"
	for _, endedAt := range []string{"a", "b", "after a day"} {
		pops := newPOPsWithDB(t, "a", "b")
		a, b := pops[0], pops[1]
		a.run(fmt.Sprintf(addBackend, "db"))
		b.pull(a, 1<<20)
		a.run(removeDB)
		b.run(updateDB)
		a.run("UPDATE backends SET weight = 2") // later than the update, but before the POPs meet
		b.restart(t, endedAt == "a", func() {}) // otherwise it has crashed
		b.pull(a, 1)
		b.restart(t, true, func() {})
		b.run(fmt.Sprintf(addBackend, "web"))
		b.run("INSERT INTO client_rules (id, clients, app, action) VALUES ('ban', '192.0.2.1', 'db', 'deny')")
		later := b.now() + 10_000
		a.now = func() int64 { later += 1000; return later }
		b.now = a.now
		b.wantNotes("service db was removed at a")
		switch endedAt {
		case "a":
			a.run("UPDATE backends SET weight = 3")
			b.pull(a, 1<<20)
		case "b":
			b.run("UPDATE backends SET weight = 3 WHERE app = 'db'")
		default:
			tomorrow := b.now() + (24 * time.Hour).Milliseconds()
			b.now = func() int64 { return tomorrow }
		}
		soon := b.now() + 5000
		b.now = func() int64 { return soon }
		b.wantNotes()
		b.restart(t, true, func() {})
		b.wantNotes()
	}
}

func TestANoteCanBeLoggedAlthoughTheNextChangeComesAtOnce(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	a.run(removeDB)
	b.run(updateDB)
	now := b.now()
	b.now = func() int64 { return now }
	b.pull(a, 1<<20)
	b.run("INSERT INTO backends (id, app) VALUES ('db-1', 'db')")
	now += 4000
	b.wantNotes("is lost")
}

func TestARemovalWinsWhileItsCorrectionIsInQuarantine(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b", "c")
	a, b, c := pops[0], pops[1], pops[2]
	a.run(removeDB)
	b.now = func() int64 { return a.now() + time.Hour.Milliseconds() }
	b.run(updateDB)
	b.pull(a, 1<<20)
	if c.pull(b, 1<<20).Held == 0 {
		t.Fatal("nothing is in quarantine")
	}
	c.wantDB(false)
}

// TestChangesInTurnGetNoNote: b's clock is behind, so its deletes have earlier times than the changes that it knows.
func TestChangesInTurnGetNoNote(t *testing.T) {
	a, b := newRecordingPop(t, newPath(t), "a"), newRecordingPop(t, newPath(t), "b")
	now := wall() + 10_000
	a.now, b.now = func() int64 { return now }, func() int64 { return now - 400 }
	a.run(addDB, "INSERT INTO client_rules (id, clients, app, action) VALUES ('all db', 'all', 'db', 'deny')")
	now += 5000
	for i, statement := range []string{"UPDATE services SET listen = ':1'", "DELETE FROM client_rules", updateDB, removeDB, addDB, "UPDATE services SET listen = ':2'"} {
		at, other := []*pop{a, b}[i%2], []*pop{b, a}[i%2]
		at.pull(other, 1)
		at.run(statement)
		other.pull(at, 1)
		a.wantNotes()
		b.wantNotes()
	}
}

func TestAPOPThatLostItsFileTakesNoOldChangesForConcurrent(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	a.run("UPDATE services SET listen = ':1'")
	b.pull(a, 1<<20)
	b.run("UPDATE services SET listen = ':2'")
	a.pull(b, 1<<20)
	again := &pop{Store: openStore(t, newPath(t)), t: t, life: b.life, now: b.now, history: true}
	again.begin()
	var own []crdt.Record
	for key, rec := range a.all() {
		if key.Table == Changes.Name && strings.HasPrefix(textKey(key), "b:") {
			own = append(own, rec)
		}
	}
	must(again.Apply(t.Context(), "a", crdt.Delta{Records: own}))
	again.restart(t, true, func() {})
	again.pull(a, 1)
	again.wantNotes()
}

func TestNotesAreLimited(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	a.run("WITH n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 300) INSERT INTO backends (id) SELECT 'b' || i FROM n")
	b.pull(a, 1<<20)
	a.run("DELETE FROM backends")
	b.run("UPDATE backends SET weight = 2")
	b.pull(a, 1<<20)
	if wantIDs(t, b.Store); len(b.ConflictNotes(time.UnixMilli(b.now()))) != maxNotes {
		t.Errorf("%d notes", len(b.ConflictNotes(time.UnixMilli(b.now()))))
	}
}

func TestRemovalAfterMeshTimeWentBackIsNoConflict(t *testing.T) {
	now := wall() + hour
	a, b := newRecordingPop(t, newPath(t), "a"), newRecordingPop(t, newPath(t), "b")
	a.now, b.now = func() int64 { return now }, func() int64 { return now }
	a.run(addDB)
	a.run(updateDB)
	b.pull(a, 1<<20)
	now -= hour
	b.run(removeDB)
	if held := a.pull(b, 1<<20).Held; held > 0 {
		t.Errorf("%d records wait", held)
	}
	a.wantDB(false)
	a.wantNotes()
}

func TestPOPThatJoinedBeforeMeshTimeWentBackNotesConflicts(t *testing.T) {
	now := wall() + hour
	clock := func() int64 { return now }
	a, b := newRecordingPopWithClock(t, newPath(t), "a", clock), newRecordingPopWithClock(t, newPath(t), "b", clock)
	now += 5000
	a.run(addDB)
	b.pull(a, 1<<20)
	now -= hour
	a.run("UPDATE services SET listen = ':1'")
	a.run("UPDATE services SET listen = ':2'")
	b.run("UPDATE services SET listen = ':3'")
	a.pull(b, 1<<20)
	a.wantNotes("changed at two POPs")
}

func TestARemovalWinsOverTheReplaceOfAService(t *testing.T) {
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	a.run(removeDB)
	b.run("INSERT OR REPLACE INTO services (app, listen) VALUES ('db', ':5433')")
	exchange(a, b)
	a.wantDB(false)
	b.wantDB(false)
}

func TestTheUndoOfARemovalKeepsAConcurrentChangeOfRoutes(t *testing.T) {
	const setRoutes = "INSERT INTO options VALUES ('services/db/restrict_routes', '%s') ON CONFLICT DO UPDATE SET value = excluded.value"
	const narrowed = "/admin allow=DE"
	for _, undoerPullsFirst := range []bool{false, true} {
		pops := newPOPsWithDB(t, "a", "b")
		a, b := pops[0], pops[1]
		a.run(fmt.Sprintf(setRoutes, "/admin allow=DE,FR"))
		b.pull(a, 1<<20)
		b.run(fmt.Sprintf(setRoutes, narrowed))
		a.run(removeDB + "; " + removeOptions)
		removal := must(a.Changes(t.Context(), ChangeQuery{Limit: 1}))[0]
		must(a.Undo(t.Context(), []string{removal.ID}, history.Author{}, true, nil))
		if !undoerPullsFirst {
			a, b = b, a
		}
		exchange(a, b)
		for _, p := range pops {
			if got := cell(t, p.path, "SELECT value FROM options"); got != narrowed {
				t.Errorf("%s has the routes %q, want %q", p.life.Node, got, narrowed)
			}
		}
	}
}

func TestTheUndoOfARemovalHasItsRoutesDespiteASecondRemoval(t *testing.T) {
	const routes = "/ allow=DE"
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	a.run("INSERT INTO options VALUES ('services/db/restrict_routes', '" + routes + "')")
	b.pull(a, 1<<20)
	for _, p := range pops {
		p.run(removeDB + "; " + removeOptions)
	}
	removal := must(b.Changes(t.Context(), ChangeQuery{Limit: 1}))[0]
	must(b.Undo(t.Context(), []string{removal.ID}, history.Author{}, true, nil))
	exchange(a, b)
	for _, p := range pops {
		if got := cell(t, p.path, "SELECT coalesce(group_concat(value), '') FROM options"); got != routes {
			t.Errorf("%s has the routes %q, want %q", p.life.Node, got, routes)
		}
	}
}

func TestAGuardOfAServiceThatIsAddedAgainOutlastsAnEarlierDrop(t *testing.T) {
	const addGuard = "INSERT INTO options VALUES ('services/db/restrict_routes', '/ allow=DE')"
	pops := newPOPsWithDB(t, "a", "b")
	a, b := pops[0], pops[1]
	a.run(addGuard)
	b.pull(a, 1<<20)
	a.run(removeOptions)
	b.run(removeDB + "; " + removeOptions)
	b.run(addDB + "; " + addGuard)
	exchange(a, b)
	for _, p := range pops {
		p.wantRows("db services/db/restrict_routes")
	}
}
