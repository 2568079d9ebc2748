package sqlite

import (
	"cmp"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"go.uber.org/goleak"
)

// role is the environment variable that makes the test binary run as another process.
const role = "EDGEPROXY_SQLITE_TEST_ROLE"

func TestMain(m *testing.M) {
	switch os.Getenv(role) {
	case "":
		testkit.TempDirInMemory()
		// Each check of a property opens files, so a normal run makes fewer than rapid's
		// 100. For a thorough one: go test ./crdt/sqlite -run . -rapid.checks 1000
		// Parallel tests mostly wait for timers, so two cores can run several.
		if err := errors.Join(flag.Set("rapid.checks", "30"), flag.Set("test.parallel", "8")); err != nil {
			panic(err)
		}
		goleak.VerifyTestMain(m)
	case "obey":
		execLines(os.Args[1])
	case "acknowledge":
		acknowledge(os.Args[1])
	case "reopen":
		reopen(os.Args[1])
	case "read only":
		os.Exit(beReadOnly(os.Args[1]))
	}
}

// seedTable creates the table as in the Rust edgeProxy's README.
const seedTable = `CREATE TABLE backends (
    id TEXT PRIMARY KEY,      -- "sa-node-1"
    app TEXT,                 -- "myapp"
    region TEXT,              -- "sa", "us", "eu"
    wg_ip TEXT,               -- WireGuard IP
    port INTEGER,             -- Backend port
    healthy INTEGER,          -- 0 or 1
    weight INTEGER,           -- Load balancing weight
    soft_limit INTEGER,       -- Comfortable connection count
    hard_limit INTEGER,       -- Maximum connections
    deleted INTEGER DEFAULT 0
)`

const seedRows = `INSERT INTO backends VALUES
    ('sa-node-1', 'myapp', 'sa', '10.50.1.1', 8080, 1, 2, 50, 100, 0),
    ('us-node-1', 'myapp', 'us', '10.50.2.1', 8080, 1, 2, 50, 100, 0),
    ('eu-node-1', 'myapp', 'eu', '10.50.3.1', 8080, 1, 2, 50, 100, 0)`

// raw executes SQL through a connection that does not use this package.
func raw(t testing.TB, path string, statements ...string) {
	t.Helper()
	db, err := sql.Open(Driver, uri(path, "rwc"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1)
	for _, s := range statements {
		if _, err := db.Exec(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

// cell returns one value as text.
func cell(t testing.TB, path, query string) string {
	t.Helper()
	db, err := sql.Open(Driver, uri(path, "rw"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var s sql.NullString
	if err := db.QueryRow(query).Scan(&s); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return s.String
}

// makeFile creates a database by hand, in rollback mode like the sqlite3 CLI, with these
// backends.
func makeFile(t *testing.T, path string, ids ...string) string {
	t.Helper()
	statements := []string{seedTable, "BEGIN"}
	for _, id := range ids {
		statements = append(statements, fmt.Sprintf("INSERT INTO backends (id) VALUES ('%s')", id))
	}
	raw(t, path, append(statements, "COMMIT")...)
	return path
}

func newPath(t testing.TB) string { return filepath.Join(t.TempDir(), "routing.db") }

// openStore opens a store that waits 200 ms for locks, and closes it at the end of the
// test.
func openStore(t testing.TB, path string) *Store {
	t.Helper()
	s, err := open(t.Context(), path, 200*time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return s
}

// put writes backends with these ids.
func put(t *testing.T, s *Store, ids ...string) {
	t.Helper()
	err := s.Write(t.Context(), func(tx *Tx) error {
		for _, id := range ids {
			if err := tx.Put(Backends, id, nil); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// ids returns the sorted ids of all backends.
func ids(t *testing.T, s *Store) []string {
	t.Helper()
	img, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var ids []string
	for _, row := range img.Backends {
		ids = append(ids, fmt.Sprint(row[0]))
	}
	slices.Sort(ids)
	return ids
}

func wantIDs(t *testing.T, s *Store, want ...string) {
	t.Helper()
	got := ids(t, s)
	if slices.Equal(got, want) {
		return
	}
	without := func(a, b []string) []string {
		rest := slices.DeleteFunc(slices.Clone(a), func(id string) bool { return slices.Contains(b, id) })
		return rest[:min(len(rest), 5)]
	}
	t.Fatalf("%d backends, want %d; too many %q…, too few %q…", len(got), len(want), without(got, want), without(want, got))
}

// polledCommits has Store.Commits at the last pollAll, by store.
var polledCommits sync.Map

// pollAll reports the changes of other programs and those of the store, as the node finds them.
func pollAll(t *testing.T, s *Store) (bool, error) {
	changed, err := s.Poll(t.Context())
	if err != nil {
		return false, err
	}
	commits := s.Commits().All
	before, _ := polledCommits.Swap(weak.Make(s), commits)
	return changed || commits != cmp.Or[any](before, uint64(0)), nil
}

func wantPoll(t *testing.T, s *Store, want bool) {
	t.Helper()
	if changed, err := pollAll(t, s); err != nil || changed != want {
		t.Fatalf("poll: %v, %v; want %v", changed, err, want)
	}
}

// pollChange polls like the node, and fails unless a change is reported. That can take two
// calls, because an overwritten file is checked twice.
func pollChange(t *testing.T, s *Store) {
	t.Helper()
	changed, err := pollAll(t, s)
	if !changed || err != nil {
		<-time.After(stableFor)
		changed, err = pollAll(t, s)
	}
	if !changed || err != nil {
		t.Fatalf("two polls have not noticed the change: %v", err)
	}
}

// pollError polls until an error is returned, and fails unless it is of this kind.
func pollError(t *testing.T, s *Store, kind error) {
	t.Helper()
	var err error
	for range 3 {
		if _, err = s.Poll(t.Context()); err != nil {
			break
		}
		<-time.After(stableFor)
	}
	if !errors.Is(err, kind) {
		t.Fatalf("poll: %v, want %v", err, kind)
	}
	if !strings.Contains(err.Error(), s.path) {
		t.Errorf("error does not name the file: %v", err)
	}
}

// settle runs a checkpoint: it reports a change to Settle, and then lets time pass.
func settle(t *testing.T, s *Store) {
	t.Helper()
	if _, err := s.Poll(t.Context()); err != nil {
		t.Fatal(err)
	}
	now := time.Unix(1_000_000, 0)
	if err := s.Settle(t.Context(), true, now); err != nil {
		t.Fatal(err)
	}
	if err := s.Settle(t.Context(), false, now.Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if n := logSize(s.path); n != 0 {
		t.Fatalf("log has %d bytes after Settle", n)
	}
}

func logSize(path string) int64 {
	id, _ := identify(path + "-wal")
	return id.size
}

// wantIntact checks the whole file through another connection.
func wantIntact(t *testing.T, path string) {
	t.Helper()
	if got := cell(t, path, "PRAGMA integrity_check"); got != "ok" {
		t.Fatalf("integrity_check: %s", got)
	}
}

// within fails the test if what takes longer than most.
func within(t *testing.T, most time.Duration, what func()) {
	t.Helper()
	begin := time.Now()
	what()
	if duration := time.Since(begin); duration > most {
		t.Errorf("took %v, want less than %v", duration, most)
	}
}

// openOther opens the file through a connection that does not use this package.
func openOther(path string) *sql.DB {
	db, err := sql.Open(Driver, uri(path, "rw"))
	if err != nil {
		panic(err)
	}
	db.SetMaxOpenConns(1)
	if _, err := db.Exec("PRAGMA busy_timeout = 60000"); err != nil {
		panic(err)
	}
	return db
}
