package sqlite

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sorted"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// example returns two POPs with three loads and two verdicts.
func example() Telemetry {
	at := time.UnixMilli(1_700_000_000_000)
	return Telemetry{
		POPs: []POP{
			{Node: "sa-1", Region: "sa", Self: true, Incarnation: 7, Connections: 5, Seq: 1, Seen: at},
			{Node: "us-1", Region: "us", Incarnation: 9, Connections: 10, Seq: 1, Seen: at},
		},
		Load: []Load{
			{POP: "sa-1", Backend: "a", Connections: 5, Incarnation: 7, Seq: 1},
			{POP: "us-1", Backend: "a", Connections: 8, Incarnation: 9, Seq: 1},
			{POP: "us-1", Backend: "b", Connections: 2, Incarnation: 9, Seq: 1},
			{POP: "us-1", Backend: "c", Incarnation: 9, Seq: 1},
		},
		Health: withVerdicts(sorted.Map[*Verdict]{},
			Verdict{POP: "sa-1", Backend: "a", Up: true, Since: at, Why: "connect"},
			Verdict{POP: "us-1", Backend: "a", Since: at, Why: "connection refused"},
		),
	}
}

func withVerdicts(health sorted.Map[*Verdict], verdicts ...Verdict) sorted.Map[*Verdict] {
	for _, v := range verdicts {
		health = health.With(map[string]*Verdict{v.Key(): &v})
	}
	return health
}

func writeTelemetry(t *testing.T, s *Store, what Telemetry) {
	t.Helper()
	if err := s.WriteTelemetry(t.Context(), what, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// lines returns the result of a query with one column, one line per row.
func lines(t *testing.T, path, query string) string {
	t.Helper()
	return cell(t, path, "SELECT group_concat(line, char(10)) FROM ("+query+")")
}

const everything = `SELECT node || ' ' || region || ' ' || self || ' ' || connections AS line FROM pops
	UNION ALL SELECT pop || ' ' || backend || ' ' || connections FROM backend_load
	UNION ALL SELECT pop || ' ' || backend || ' ' || up || ' ' || why FROM backend_health ORDER BY 1`

func wantLines(t *testing.T, path, query, want string) {
	t.Helper()
	if got := lines(t, path, query); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// TestTelemetry: the tables have exactly the given content.
func TestTelemetry(t *testing.T) {
	s := openStore(t, newPath(t))
	writeTelemetry(t, s, example())
	wantLines(t, s.path, everything, "sa-1 a 1 connect\nsa-1 a 5\nsa-1 sa 1 5\nus-1 a 0 connection refused\nus-1 a 8\nus-1 b 2\nus-1 us 0 10")
	next := example()
	next.POPs, next.Load = next.POPs[:1], next.Load[:1]
	next.Health = next.Health.With(map[string]*Verdict{Verdict{POP: "us-1", Backend: "a"}.Key(): nil})
	next.Load[0].Connections = 6
	writeTelemetry(t, s, next)
	wantLines(t, s.path, everything, "sa-1 a 1 connect\nsa-1 a 6\nsa-1 sa 1 5")
	writeTelemetry(t, s, Telemetry{})
	wantLines(t, s.path, everything, "")
	wantIntact(t, s.path)
}

func TestVerdictsThatWereSkippedAreWrittenAgain(t *testing.T) {
	s := openStore(t, newPath(t))
	for _, disturb := range []func(){
		func() {},
		func() { writeTelemetry(t, s, Telemetry{}) },
		func() { raw(t, s.path, "DELETE FROM backend_health"); pollChange(t, s) },
	} {
		disturb()
		for range 3 { // written, compared, skipped
			writeTelemetry(t, s, example())
			wantLines(t, s.path, "SELECT pop AS line FROM backend_health ORDER BY 1", "sa-1\nus-1")
		}
	}
}

// TestMeshBackends checks the sums, and the columns that depend on them.
func TestMeshBackends(t *testing.T) {
	s := openStore(t, newPath(t))
	raw(t, s.path, `INSERT INTO backends VALUES
		('a', 'x', 'sa', '10.0.0.1', 80, 1, 2, 50, 100, 0),
		('b', 'x', 'us', '10.0.0.2', 80, NULL, NULL, NULL, NULL, NULL),
		('c', 'x', 'us', '10.0.0.3', 80, 1, 1, 1, 0, 0),
		('d', 'x', 'us', '10.0.0.4', 80, 0, 1, 1, 3, 1),
		('e', 'x', 'us', '10.0.0.5', 80, 1, 1, 1, 3, 0)`,
		"INSERT INTO backend_options (id, draining) VALUES ('c', 1)")
	what := example()
	what.Health = withVerdicts(what.Health, Verdict{POP: "sa-1", Backend: "b"}, Verdict{POP: "us-1", Backend: "b"},
		Verdict{POP: "us-1", Backend: "d", Up: true})
	writeTelemetry(t, s, what)
	const query = `SELECT id || ' healthy ' || healthy || ' checks ' || checks_up || '/' || checks_down || ' draining ' || draining
		|| ' deleted ' || deleted || ' connections ' || connections || ' own ' || own || ' headroom ' || coalesce(headroom, 'none') AS line
		FROM mesh_backends ORDER BY id`
	wantLines(t, s.path, query, strings.TrimSpace(`
a healthy 1 checks 1/1 draining 0 deleted 0 connections 13 own 5 headroom 87
b healthy 0 checks 0/2 draining 0 deleted 0 connections 2 own 0 headroom none
c healthy 1 checks 0/0 draining 1 deleted 0 connections 0 own 0 headroom none
d healthy 0 checks 1/0 draining 0 deleted 1 connections 0 own 0 headroom 3
e healthy 1 checks 0/0 draining 0 deleted 0 connections 0 own 0 headroom 3`))
}

func TestMeshBackendsShowsLimitsOfSenders(t *testing.T) {
	s := openStore(t, newPath(t))
	raw(t, s.path, "INSERT INTO backends (id, app) VALUES ('1', 'blue'), ('2', 'green'), ('3', 'spare'), ('4', 'own'), ('5', 'blu'), ('6', 'solo')",
		"INSERT INTO services (app, hard_limit) VALUES ('a', 7), ('b', 9), ('own', NULL)",
		`INSERT INTO options VALUES ('services/a/send_to', 'blue=90, green = 5,own=5'), ('services/a/fallback', 'spare'),
			('services/b/send_to', 'solo'), ('services/b/fallback', 'blue')`)
	writeTelemetry(t, s, Telemetry{})
	wantLines(t, s.path, "SELECT app || ' ' || hard_limit AS line FROM mesh_backends ORDER BY app", "blu 0\nblue 7\ngreen 7\nown 0\nsolo 9\nspare 7")
}

// TestTelemetryIsNoChange: Poll does not report it, and no records are made. Rows are
// written only if more than their timestamps has changed.
func TestTelemetryIsNoChange(t *testing.T) {
	p := newPop(t, newPath(t), "sa-1")
	put(t, p.Store, "a")
	p.takeLocalChanges()
	pollChange(t, p.Store)
	before := p.digest()
	writeTelemetry(t, p.Store, example())
	wantPoll(t, p.Store, false)
	if records := p.takeLocalChanges(); len(records) > 0 || p.digest() != before {
		t.Errorf("telemetry is in the records: %v, %+v", records, p.digest())
	}
	size := logSize(p.path)
	again := example()
	for i := range again.POPs {
		again.POPs[i].Seq, again.POPs[i].Seen = 99, time.Now()
	}
	for i := range again.Load {
		again.Load[i].Seq = 99
	}
	writeTelemetry(t, p.Store, again)
	if logSize(p.path) != size || cell(t, p.path, "SELECT max(seq) FROM pops") != "1" {
		t.Error("it was written although nothing had changed")
	}
	again.Load[0].Connections++
	writeTelemetry(t, p.Store, again)
	if got := cell(t, p.path, "SELECT group_concat(seq, ' ') FROM backend_load"); got != "99 1 1" {
		t.Errorf("stamps %s, want that of the row that changed", got)
	}
	wantPoll(t, p.Store, false)
	if f := p.check(); len(f.Restored)+f.Edited != 0 || f.TriggersRestored {
		t.Errorf("check found %+v", f)
	}
}

// TestTelemetryHidesNoChange: Poll reports commits of others before and after it.
func TestTelemetryHidesNoChange(t *testing.T) {
	p := newPop(t, newPath(t), "sa-1")
	pollChange(t, p.Store)
	what := example()
	for i := range 50 {
		execOther(t, p.path, fmt.Sprintf("INSERT INTO backends (id) VALUES ('before-%d')", i))
		what.Load[0].Connections = int64(i + 1)
		writeTelemetry(t, p.Store, what)
		wantPoll(t, p.Store, true)
		writeTelemetry(t, p.Store, Telemetry{})
		execOther(t, p.path, fmt.Sprintf("INSERT INTO backends (id) VALUES ('after-%d')", i))
		wantPoll(t, p.Store, true)
	}
}

// execOther is execElsewhere without starting a process.
func execOther(t *testing.T, path, statement string) {
	t.Helper()
	db := openOther(path)
	defer db.Close()
	if _, err := db.Exec(statement); err != nil {
		t.Fatal(err)
	}
}

// TestTelemetryBesideWriters: Poll reports every row that another connection commits at any
// moment.
func TestTelemetryBesideWriters(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	s := openStore(t, newPath(t))
	const rows = 300
	next, failed := make(chan int), make(chan error, 1)
	go func() {
		db := openOther(s.path)
		defer db.Close()
		for i := range next {
			if _, err := db.Exec("INSERT INTO backends (id) VALUES (?)", i); err != nil {
				failed <- err
				return
			}
		}
		failed <- nil
	}()
	deadline, known, n := time.Now().Add(5*time.Minute), 0, int64(0)
	for i := range rows {
		next <- i
		for known <= i {
			if time.Now().After(deadline) {
				t.Fatalf("row %d was not reported", i)
			}
			n++
			if err := s.WriteTelemetry(t.Context(), Telemetry{Load: []Load{{POP: "p", Backend: "a", Connections: n}}}, time.Now()); err != nil && !errors.Is(err, ErrLocked) {
				t.Fatal(err)
			}
			changed, err := s.Poll(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if changed {
				known = len(ids(t, s))
			}
		}
	}
	close(next)
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
}

// TestTelemetryDoesNotWait: while another connection writes, it is left to the next call.
func TestTelemetryDoesNotWait(t *testing.T) {
	s, err := open(t.Context(), newPath(t), 2*time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	other := startProcess(t, "obey", s.path)
	other.exec("BEGIN IMMEDIATE")
	within(t, time.Minute, func() {
		if err := s.WriteTelemetry(t.Context(), example(), time.Now()); !errors.Is(err, ErrLocked) {
			t.Errorf("got %v while another writes", err)
		}
	})
	other.exec("COMMIT")
	writeTelemetry(t, s, example())
	if got := cell(t, s.path, "SELECT count(*) FROM pops"); got != "2" {
		t.Errorf("%s POPs, want 2", got)
	}
}

// TestTelemetryIsCleaned: the next call removes the rows of a killed process, changes by
// other programs, and tables of an older version.
func TestTelemetryIsCleaned(t *testing.T) {
	path := makeFile(t, newPath(t), "a")
	first := openStore(t, path)
	writeTelemetry(t, first, example())
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, path)
	want := Telemetry{POPs: example().POPs[:1]}
	for _, spoil := range []string{
		"SELECT 1",
		"DELETE FROM pops",
		"INSERT INTO backend_load (pop, backend, connections) VALUES (x'00', NULL, 'many')", // fails: NULL in the key
		"INSERT INTO backend_load (pop, backend, connections) VALUES (x'00', 'b', 'many')",
		"UPDATE pops SET connections = x'ff'",
		"DROP TABLE pops",
		"DROP VIEW mesh_backends",
		"ALTER TABLE backend_health RENAME COLUMN why TO reason",
		"ALTER TABLE backends ADD COLUMN country TEXT",
	} {
		db := openOther(path)
		if _, err := db.Exec(spoil); err != nil && !strings.Contains(spoil, "NULL") {
			t.Fatal(err)
		}
		db.Close()
		writeTelemetry(t, s, want)
		wantLines(t, path, everything, "sa-1 sa 1 5")
		if got := cell(t, path, "SELECT count(*) FROM mesh_backends"); got != "1" {
			t.Errorf("after %q the view has %s rows", spoil, got)
		}
	}
	wantIntact(t, path)
}

// TestTelemetryKeepsOperatorsTables: an operator's table or view with one of our names is
// not changed, and the error names it.
func TestTelemetryKeepsOperatorsTables(t *testing.T) {
	for name, tc := range map[string]struct{ statement, told, query, want string }{
		"table":  {"CREATE TABLE Pops (id TEXT PRIMARY KEY, note TEXT)", "table pops", "SELECT count(*) FROM backend_load", "3"},
		"view":   {"CREATE VIEW backend_load AS SELECT 1 AS pop, 2 AS backend", "view backend_load", "SELECT count(*) FROM pops", "2"},
		"index":  {"CREATE INDEX pops ON backends (app)", "index pops", "SELECT count(*) FROM backend_load", "3"},
		"ofView": {"CREATE TABLE mesh_backends (x)", "table mesh_backends", "SELECT count(*) FROM pops", "2"},
	} {
		t.Run(name, func(t *testing.T) {
			path := makeFile(t, newPath(t), "a")
			raw(t, path, tc.statement)
			s := openStore(t, path)
			schema := cell(t, path, "SELECT group_concat(sql) FROM sqlite_schema WHERE name IN ('Pops', 'pops', 'backend_load', 'mesh_backends')")
			for range 2 {
				err := s.WriteTelemetry(t.Context(), example(), time.Now())
				if !errors.Is(err, ErrShape) || !strings.Contains(err.Error(), tc.told) {
					t.Fatalf("got %v, want ErrShape that names the %s", err, tc.told)
				}
			}
			if got := cell(t, path, tc.query); got != tc.want {
				t.Errorf("%s: %s, want %s", tc.query, got, tc.want)
			}
			if got := cell(t, path, "SELECT group_concat(sql) FROM sqlite_schema WHERE name IN ('Pops', 'pops', 'backend_load', 'mesh_backends')"); !strings.HasPrefix(got, schema) {
				t.Errorf("%s became %s", schema, got)
			}
			wantIDs(t, s, "a")
			put(t, s, "b")
			wantIntact(t, path)
		})
	}
}

// TestTelemetryOfABackup: a backup contains no telemetry.
func TestTelemetryOfABackup(t *testing.T) {
	s := openStore(t, newPath(t))
	writeTelemetry(t, s, example())
	copied := s.path + ".copy"
	if err := s.Backup(t.Context(), copied); err != nil {
		t.Fatal(err)
	}
	wantLines(t, copied, everything, "")
	if got := cell(t, s.path, "SELECT count(*) FROM pops"); got != "2" {
		t.Errorf("and the original has %s POPs, want 2", got)
	}
}

// TestTelemetryInParts: a large change is written by several calls, so that the file is
// never locked for long.
func TestTelemetryInParts(t *testing.T) {
	s := openStore(t, newPath(t))
	const rows = 2*maxTelemetryChanges + 1
	var what Telemetry
	for i := range rows {
		what.Load = append(what.Load, Load{POP: "p", Backend: fmt.Sprint(i), Connections: 1})
	}
	for _, want := range []int{maxTelemetryChanges, 2 * maxTelemetryChanges, rows, rows} {
		begin := time.Now()
		writeTelemetry(t, s, what)
		t.Logf("%d rows of %d after %v", want, rows, time.Since(begin).Round(100*time.Microsecond))
		if got := cell(t, s.path, "SELECT count(*) FROM backend_load"); got != fmt.Sprint(want) {
			t.Fatalf("%s rows, want %d", got, want)
		}
	}
}

// TestTelemetryInAnotherFile: a file that replaced the old one gets telemetry too.
func TestTelemetryInAnotherFile(t *testing.T) {
	s := openStore(t, newPath(t))
	writeTelemetry(t, s, example())
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	writeTelemetry(t, s, example()) // to neither file
	pollChange(t, s)
	writeTelemetry(t, s, example())
	wantPoll(t, s, false)
	if got := cell(t, s.path, "SELECT count(*) FROM backend_load"); got != "3" {
		t.Errorf("%s rows, want 3", got)
	}
	wantIDs(t, s, "new")
}

// TestMeshBackendsWithoutAnID: no state can be stored for such a row, so the view itself calls it invalid.
func TestMeshBackendsWithoutAnID(t *testing.T) {
	s := openStore(t, newPath(t))
	raw(t, s.path, "INSERT INTO backends (id) VALUES (NULL), ('a'), (x'61')")
	writeTelemetry(t, s, example())
	wantLines(t, s.path, "SELECT state || ' ' || healthy AS line FROM mesh_backends ORDER BY id", "invalid 0\nup 1\ninvalid 0")
}

func TestStatesDoNotWaitBehindOtherTelemetry(t *testing.T) {
	s := openStore(t, makeFile(t, newPath(t), "a"))
	what := example()
	what.States = map[string]mesh.BackendState{"a": {Name: "expired"}}
	for i := range 10 * maxTelemetryChanges {
		what.Health = withVerdicts(what.Health, Verdict{POP: "sa-1", Backend: fmt.Sprint(i)})
	}
	writeTelemetry(t, s, what)
	wantLines(t, s.path, "SELECT state || ' ' || healthy AS line FROM mesh_backends", "expired 0")
}
