package sqlite

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// newRecordingPop is newPop with a history.
func newRecordingPop(t *testing.T, path, node string) *pop {
	t.Helper()
	return newRecordingPopWithClock(t, path, node, wall)
}

// newRecordingPopWithClock is newRecordingPop with a clock that applies from the start of replication.
func newRecordingPopWithClock(t *testing.T, path, node string, now func() int64) *pop {
	t.Helper()
	p := &pop{Store: openStore(t, path), t: t, life: Life{Node: node}, now: now, history: true}
	p.begin()
	return p
}

// changes returns the history as text, the latest first: one line for each change.
func (p *pop) changes(q ChangeQuery) (lines []string) {
	p.t.Helper()
	all, err := p.Changes(p.t.Context(), q)
	if err != nil {
		p.t.Fatal(err)
	}
	for _, c := range all {
		line := fmt.Sprintf("%s %s %s:", c.ID, c.Author.Name, c.Author.Via)
		for _, r := range c.Rows {
			line += fmt.Sprintf(" %s/%v", r.Table, r.Key.Any())
			switch {
			case !r.Existed:
				line += " added"
			case !r.Exists:
				line += " deleted"
			default:
				for _, cell := range r.Cells {
					line += fmt.Sprintf(" %s %v>%v", cell.Column, cell.Old, cell.New)
				}
			}
		}
		lines = append(lines, line)
	}
	return lines
}

func (p *pop) writeAs(name, via string, fn func(tx *Tx) error) {
	p.t.Helper()
	if err := p.Write(history.WithAuthor(p.t.Context(), history.Author{Name: name, Via: via}), fn); err != nil {
		p.t.Fatal(err)
	}
}

func wantChanges(t *testing.T, got []string, want ...string) {
	t.Helper()
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestChangesWaitForTheLastWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us := newRecordingPop(t, filepath.Join(t.TempDir(), "us.db"), "us-1")
		raw(t, us.path, "INSERT INTO backends (id) VALUES ('a')")
		time.AfterFunc(2*time.Second, func() { us.takeLocalChanges() })
		defer synctest.Wait() // the change shows before takeLocalChanges returns, which needs the test's context
		wantChanges(t, us.changes(ChangeQuery{Wait: time.Second}))
		began := time.Now()
		if got := us.changes(ChangeQuery{Wait: time.Hour}); len(got) != 1 || time.Since(began) > 2*time.Second {
			t.Errorf("got %q after %s, want one change after a second", got, time.Since(began))
		}
	})
}

// TestChanges: the history names who changed what, also if several programs write between two looks,
// and every POP has the same one.
func TestChanges(t *testing.T) {
	dir := t.TempDir()
	us := newRecordingPop(t, filepath.Join(dir, "us.db"), "us-1")
	raw(t, us.path, "INSERT INTO backends (id, app, healthy, weight) VALUES ('a', 'web', 1, 1), ('b', 'web', 1, 1)")
	us.takeLocalChanges()
	us.writeAs("anna", history.ViaAPI, func(tx *Tx) error { return tx.Put(Backends, "a", map[string]any{"healthy": 0}) })
	raw(t, us.path, "UPDATE backends SET weight = 5 WHERE id = 'a'")
	us.writeAs("root@us-1", history.ViaCLI, func(tx *Tx) error { _, err := tx.Delete(Backends, "b"); return err })
	us.writeAs("", history.ViaPOP, func(tx *Tx) error { return tx.Put(Backends, "agent", map[string]any{"app": "web"}) })
	us.takeLocalChanges()
	want := []string{
		"us-1:4 root@us-1 cli: backends/b deleted",
		"us-1:3  sqlite3: backends/a weight 1>5",
		"us-1:2 anna api: backends/a healthy 1>0",
		"us-1:1  sqlite3: backends/a added backends/b added",
	}
	eu := newRecordingPop(t, filepath.Join(dir, "eu.db"), "eu-1")
	eu.pull(us, 1<<20)
	for _, p := range []*pop{us, eu} {
		got := p.changes(ChangeQuery{})
		// Those of one look have the same time.
		if len(got) == 4 {
			for _, line := range want {
				if !strings.Contains(strings.Join(got, "\n"), line[len("us-1:4"):]) {
					t.Errorf("no %q in\n%s", line, strings.Join(got, "\n"))
				}
			}
		} else {
			wantChanges(t, got, want...)
		}
	}
	wantChanges(t, eu.changes(ChangeQuery{Table: "backends", Key: "b", Limit: 1}), "us-1:"+idOf(t, us, "root@us-1")+" root@us-1 cli: backends/b deleted")
	// Heartbeats, and what POPs write themselves, are not in it.
	us.writeAs("", history.ViaPOP, func(tx *Tx) error { return tx.Put(Registrations, "agent", map[string]any{"heartbeat_ms": 1}) })
	us.takeLocalChanges()
	if got := us.changes(ChangeQuery{}); len(got) != 4 {
		t.Errorf("the history has heartbeats: %q", got)
	}
}

// idOf returns the number of the only change of an author.
func idOf(t *testing.T, p *pop, name string) string {
	t.Helper()
	all, err := p.Changes(t.Context(), ChangeQuery{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		if c.Author.Name == name {
			_, number, _ := history.CutID(c.ID)
			return number
		}
	}
	t.Fatalf("no change by %s", name)
	return ""
}

// TestLongChange: an UPDATE without WHERE is one change, although its records are made in many steps,
// and one undo takes all of it back.
func TestLongChange(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	raw(t, p.path, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 5000) INSERT INTO backends (id, app, healthy, wg_ip) SELECT 'web-' || i, 'web', 1, 'fd00::' || i FROM n")
	p.takeLocalChanges()
	raw(t, p.path, "UPDATE backends SET healthy = 0")
	p.takeLocalChanges()
	all, err := p.Changes(t.Context(), ChangeQuery{})
	if err != nil || len(all) != 2 || len(all[0].Rows) != 5000 || len(all[1].Rows) != 5000 {
		t.Fatalf("%d changes, %v", len(all), err)
	}
	raw(t, p.path, "UPDATE backends SET healthy = 1 WHERE id = 'web-7'; UPDATE backends SET healthy = 0 WHERE id = 'web-7'")
	plan, err := p.Undo(t.Context(), []string{all[0].ID}, history.Author{}, false, nil)
	if err != nil || len(plan.Writes) != 4999 || len(plan.Skipped) != 1 || plan.ID != "" {
		t.Fatalf("%d writes, skipped %v, %v", len(plan.Writes), plan.Skipped, err)
	}
	if n := count(t, p.path, "SELECT count(*) FROM backends WHERE healthy"); n != 0 {
		t.Fatalf("the plan has written: %d are healthy", n)
	}
	done, err := p.Undo(t.Context(), []string{all[0].ID}, history.Author{Name: "anna"}, true, nil)
	if n := count(t, p.path, "SELECT count(*) FROM backends WHERE healthy"); err != nil || n != 4999 {
		t.Fatalf("%d are healthy, %v", n, err)
	}
	// The undo is a change like any other.
	got, err := p.Changes(t.Context(), ChangeQuery{Limit: 1})
	if err != nil || got[0].ID != done.ID || got[0].Author != (history.Author{Name: "anna", Via: history.ViaUndo, Undoes: all[0].ID}) {
		t.Errorf("%+v, %v", got[0].Author, err)
	}
	if _, err := p.Undo(t.Context(), []string{done.ID}, history.Author{}, true, nil); err != nil {
		t.Fatal(err)
	}
	if n := count(t, p.path, "SELECT count(*) FROM backends WHERE healthy"); n != 0 {
		t.Errorf("after the undo of the undo %d are healthy", n)
	}
	if _, err := p.Undo(t.Context(), []string{"us-1:999"}, history.Author{}, true, nil); !errors.As(err, new(NoChange)) {
		t.Errorf("an unknown change: %v", err)
	}
}

// TestUndoDelete: a backend that had registered itself comes back with its registration, or its agent
// would be refused.
func TestUndoDelete(t *testing.T) {
	for _, ownDelete := range []bool{false, true} {
		p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
		raw(t, p.path, `INSERT INTO backends (id, app, port) VALUES ('a', 'web', 80), ('s', 'web', 81); INSERT INTO backend_options (id, country) VALUES ('a', 'BR');
			INSERT INTO registrations (id, pop, heartbeat_ms) VALUES ('a', 'us-1', 5)`)
		p.takeLocalChanges()
		raw(t, p.path, "DELETE FROM backends; DELETE FROM backend_options")
		if ownDelete { // as the API does; otherwise POPs clean up some seconds later
			raw(t, p.path, "DELETE FROM registrations")
		}
		p.takeLocalChanges()
		raw(t, p.path, "DELETE FROM registrations")
		p.takeLocalChanges()
		if _, err := p.Undo(t.Context(), []string{"us-1:2"}, history.Author{}, true, nil); err != nil {
			t.Fatal(err)
		}
		if n := count(t, p.path, "SELECT count(*) FROM backends JOIN backend_options USING (id) JOIN registrations USING (id) WHERE app = 'web' AND backends.port = 80 AND country = 'BR' AND heartbeat_ms = 5"); n != 1 {
			t.Errorf("own delete %v: the backend is not as it was", ownDelete)
		}
		if n := count(t, p.path, "SELECT count(*) FROM registrations"); n != 1 {
			t.Errorf("own delete %v: %d registrations", ownDelete, n)
		}
	}
}

// TestTokensStayRevoked: no undo brings a token back, and the history does not show its hash.
func TestTokensStayRevoked(t *testing.T) {
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	p.writeAs("", history.ViaAPI, func(tx *Tx) error { return tx.Put(Tokens, "anna", map[string]any{"hash": "secret", "role": "read"}) })
	p.takeLocalChanges()
	p.writeAs("", history.ViaAPI, func(tx *Tx) error { _, err := tx.Delete(Tokens, "anna"); return err })
	p.takeLocalChanges()
	all, err := p.Changes(t.Context(), ChangeQuery{Table: "tokens"})
	if err != nil || len(all) != 2 || strings.Contains(fmt.Sprintf("%+v", all), "secret") {
		t.Errorf("%+v, %v", all, err)
	}
	u, err := p.Undo(t.Context(), []string{"us-1:1", "us-1:2"}, history.Author{}, true, nil)
	if err != nil || len(u.Writes) != 0 || len(u.Skipped) != 2 || count(t, p.path, "SELECT count(*) FROM tokens") != 0 {
		t.Errorf("%+v, %v", u, err)
	}
}

// TestChangeNumbers: no number is used twice, even after a crash with an older copy of the file.
func TestChangeNumbers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "routing.db")
	p := newRecordingPop(t, path, "us-1")
	insert := func(id string) {
		t.Helper()
		raw(t, path, "INSERT INTO backends (id) VALUES ('"+id+"')")
		p.takeLocalChanges()
	}
	insert("a")
	if err := p.End(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.begin()
	insert("b")
	raw(t, path, "DELETE FROM changes") // as in a copy from before
	p.takeLocalChanges()
	p.writeMu.Lock()
	p.replica = nil // as after kill -9
	p.writeMu.Unlock()
	p.begin()
	insert("c")
	got := p.changes(ChangeQuery{})
	wantChanges(t, got, fmt.Sprintf("us-1:%d  sqlite3: backends/c added", 1+reservedChanges+1))
}

// TestTrimChanges: the oldest changes go first, and only those for which this POP is responsible.
func TestTrimChanges(t *testing.T) {
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	raw(t, p.path, "INSERT INTO backends (id) VALUES ('a')")
	p.takeLocalChanges()
	p.Write(t.Context(), func(tx *Tx) error {
		for i := range 3 {
			if err := tx.Put(Changes, fmt.Sprintf("us-1:%d", 10+i), map[string]any{"at_ms": wall() + int64(i), "changed": make([]byte, historySize/3)}); err != nil {
				return err
			}
		}
		return nil
	})
	if err := p.TrimChanges(t.Context(), func(string) bool { return false }); err != nil {
		t.Fatal(err)
	}
	if n := count(t, p.path, "SELECT group_concat(substr(id, 6), '') FROM (SELECT id FROM changes ORDER BY id)"); n != 1112 {
		t.Errorf("left: %d", n)
	}
}

// count returns the number that a query yields.
func count(t *testing.T, path, query string) int {
	t.Helper()
	n, err := strconv.Atoi(cell(t, path, query))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestUndoKeepsWholeBackends: of a backend that was changed since, the rows in other tables stay, too.
func TestUndoKeepsWholeBackends(t *testing.T) {
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	for _, s := range []string{
		"INSERT INTO backends (id, app) VALUES ('a', 'web'), ('b', 'web'); INSERT INTO backend_pops VALUES ('a', 'us-1'), ('b', 'us-1'); INSERT INTO services (app) VALUES ('web'); INSERT INTO service_options VALUES ('web', 'down')",
		"UPDATE backends SET weight = 2 WHERE id = 'a'; UPDATE services SET hard_limit = 5",
	} {
		raw(t, p.path, s)
		p.takeLocalChanges()
	}
	u, err := p.Undo(t.Context(), []string{"us-1:1"}, history.Author{}, true, nil)
	if err != nil || len(u.Skipped) != 2 {
		t.Fatalf("%+v, %v", u, err)
	}
	if got := cell(t, p.path, "SELECT (SELECT group_concat(id) FROM backends) || (SELECT group_concat(id) FROM backend_pops) || (SELECT end_connections FROM service_options)"); got != "aadown" {
		t.Errorf("left: %s", got)
	}
}

// TestUndoOfOptions: options stay with a service that stays, and those of tokens are never taken back.
func TestUndoOfOptions(t *testing.T) {
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	for _, s := range []string{
		"INSERT INTO services (app) VALUES ('a/b'), ('c'); INSERT INTO options VALUES ('services/a/b/x', 1), ('services/c/x', 1), ('tokens/t/x', 1)",
		"UPDATE services SET hard_limit = 5 WHERE app = 'a/b'",
	} {
		raw(t, p.path, s)
		p.takeLocalChanges()
	}
	if _, err := p.Undo(t.Context(), []string{"us-1:1"}, history.Author{}, true, nil); err != nil {
		t.Fatal(err)
	}
	if got := cell(t, p.path, "SELECT group_concat(id) FROM (SELECT id FROM options ORDER BY id)"); got != "services/a/b/x,tokens/t/x" {
		t.Errorf("left: %s", got)
	}
}

// TestPartOfAChange: what is not here completely cannot be taken back.
func TestPartOfAChange(t *testing.T) {
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	raw(t, p.path, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 5000) INSERT INTO backends (id, app) SELECT hex(randomblob(20)), 'web' FROM n")
	p.takeLocalChanges()
	if _, err := p.Undo(t.Context(), []string{"us-1:1"}, history.Author{}, false, nil); err != nil {
		t.Fatal(err)
	}
	for _, missing := range []string{"us-1:1", "us-1:1/2", cell(t, p.path, "SELECT id FROM changes WHERE complete")} {
		row := cell(t, p.path, "SELECT hex(changed) FROM changes WHERE id = '"+missing+"'")
		last := cell(t, p.path, "SELECT complete FROM changes WHERE id = '"+missing+"'")
		raw(t, p.path, "DELETE FROM changes WHERE id = '"+missing+"'")
		p.takeLocalChanges()
		if _, err := p.Undo(t.Context(), []string{"us-1:1"}, history.Author{}, false, nil); !errors.As(err, new(IncompleteChange)) && !errors.As(err, new(NoChange)) {
			t.Errorf("without %s: %v", missing, err)
		}
		raw(t, p.path, "INSERT INTO changes (id, at_ms, changed, complete) VALUES ('"+missing+"', 1, x'"+row+"', nullif('"+last+"', ''))")
	}
}

// TestHistoryStopsNoWrite: without its own table the history lacks names, and rows are written as ever.
func TestHistoryStopsNoWrite(t *testing.T) {
	p := newRecordingPop(t, filepath.Join(t.TempDir(), "routing.db"), "us-1")
	raw(t, p.path, "DROP TABLE crdt_authors")
	p.writeAs("anna", history.ViaAPI, func(tx *Tx) error { return tx.Put(Backends, "a", map[string]any{"app": "web"}) })
	if records := p.takeLocalChanges(); len(records) != 1+1 { // and the change
		t.Errorf("%v", records)
	}
	wantChanges(t, p.changes(ChangeQuery{}), "us-1:1  sqlite3: backends/a added")
}

// TestKeepAccess: a backup of an earlier version brings no revoked token back, whether its rows count as
// written now or not.
func TestKeepAccess(t *testing.T) {
	for _, asWritten := range []bool{false, true} {
		dir := t.TempDir()
		p := newRecordingPop(t, filepath.Join(dir, "routing.db"), "us-1")
		raw(t, p.path, "INSERT INTO tokens (name, hash) VALUES ('anna', 'x')")
		p.takeLocalChanges()
		old := filepath.Join(dir, "old.db")
		if err := p.Backup(t.Context(), old); err != nil {
			t.Fatal(err)
		}
		raw(t, old, "DROP TRIGGER crdt_tokens_update", "DROP TRIGGER crdt_tokens_insert", "DROP TRIGGER crdt_tokens_delete", "DROP TRIGGER crdt_tokens_rename", "ALTER TABLE tokens DROP COLUMN revoked_ms", "ALTER TABLE tokens DROP COLUMN app", "DROP TABLE changes", "DROP TABLE options")
		raw(t, p.path, "UPDATE tokens SET revoked_ms = 5", "INSERT INTO options VALUES ('tokens/anna/x', 1), ('services/web/x', 1)")
		if err := KeepAccess(t.Context(), old, p.path, asWritten); err != nil {
			t.Fatal(err)
		}
		if got := cell(t, old, "SELECT group_concat(name || coalesce(revoked_ms, ' valid')) FROM tokens"); got != "anna5" {
			t.Errorf("as written %v: %s", asWritten, got)
		}
		if got := cell(t, old, "SELECT group_concat(id) FROM options"); got != "tokens/anna/x" {
			t.Errorf("as written %v: options %s, want only those of tokens", asWritten, got)
		}
		if err := KeepAccess(t.Context(), old, filepath.Join(dir, "none.db"), asWritten); err != nil {
			t.Fatal(err)
		}
	}
}
