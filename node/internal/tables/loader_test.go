package tables

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	testkit.TempDirInMemory()
	goleak.VerifyTestMain(m)
}

// TestReadableAgainIsCurrent: a database that has come back is read before it is reported
// as readable, even if the last read was recent.
func TestReadableAgainIsCurrent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "routing.db")
	store, err := sqlite.Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var seen *mesh.Snapshot
	publish := func(u Update) *mesh.Snapshot {
		seen = u.Snapshot
		return seen
	}
	p := poller{
		loader:   NewLoader(LoaderConfig{}, store, publish, zerolog.Nop()),
		verifier: verifier{next: time.Now().Add(time.Hour)},
		budget:   readBudget(),
	}
	p.budget.Spend(time.Now(), time.Now().Add(time.Hour)) // no read is due during the test
	err = store.Write(t.Context(), func(tx *sqlite.Tx) error {
		return tx.Put(sqlite.Backends, "sa-1", map[string]any{"app": "a", "region": "sa", "wg_ip": "10.0.0.1", "port": 80})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path, path+".away"); err != nil {
		t.Fatal(err)
	}
	err = p.poll(t.Context(), time.Now())
	if !errors.Is(err, sqlite.ErrVanished) {
		t.Fatalf("without the file: %v", err)
	}
	p.loader.setFailure(err)
	if err := os.Rename(path+".away", path); err != nil {
		t.Fatal(err)
	}
	if err := p.poll(t.Context(), time.Now()); err != nil {
		t.Fatal(err)
	}
	if seen == nil || seen.Backends.Len() != 1 {
		t.Errorf("readable again, with the picture %+v", seen)
	}
}

// TestMissedChange: a change that Poll has missed is read after the reload interval. While nothing
// changes, the rows are only verified.
func TestMissedChange(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var seen []*mesh.Snapshot
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { seen = append(seen, u.Snapshot); return u.Snapshot }, zerolog.Nop())
	now := time.Now()
	p := poller{loader: l, verifier: verifier{loader: l, interval: time.Minute}}
	pollLater := func(wantSnapshots int) {
		t.Helper()
		now = now.Add(time.Hour)
		if err := p.poll(t.Context(), now); err != nil {
			t.Fatal(err)
		}
		if len(seen) != wantSnapshots {
			t.Errorf("%d snapshots, want %d", len(seen), wantSnapshots)
		}
	}
	if err := l.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	pollLater(1)
	other, err := sqlite.Open(t.Context(), store.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	err = other.Write(t.Context(), func(tx *sqlite.Tx) error {
		return tx.Put(sqlite.Backends, "sa-1", map[string]any{"app": "a", "region": "sa", "wg_ip": "10.0.0.1", "port": 80})
	})
	if err != nil {
		t.Fatal(err)
	}
	if changed, err := store.Poll(t.Context()); err != nil || !changed { // the poller does not hear of it
		t.Fatalf("changed %t, %v", changed, err)
	}
	pollLater(2)
	if n := seen[1].Backends.Len(); n != 1 {
		t.Errorf("the snapshot has %d backends, want 1", n)
	}
	pollLater(2)
	if reads := l.Reads(); reads != 4 {
		t.Errorf("%d reads are counted, want 4", reads)
	}
}

func TestOneWriteGivesOneSnapshot(t *testing.T) {
	store, _ := replicatingStore(t)
	snapshots := 0
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { snapshots++; return u.Snapshot }, zerolog.Nop())
	p := poller{loader: l, verifier: verifier{next: time.Now().Add(time.Hour)}}
	write := func(port int) error {
		return store.Write(t.Context(), func(tx *sqlite.Tx) error {
			return tx.Put(sqlite.Backends, "sa-1", map[string]any{"app": "a", "region": "sa", "wg_ip": "10.0.0.1", "port": port})
		})
	}
	for i, step := range []func() error{
		func() error { return l.Refresh(t.Context()) },
		func() error { return errors.Join(write(79), l.refreshIfChanged(t.Context()), l.CatchUp(t.Context())) },
		func() error { return errors.Join(write(80), l.CatchUp(t.Context())) },
		func() error { return write(81) },
		func() error { l.Signal(); return nil },
	} {
		err := step()
		_, foldErr := store.Fold(t.Context())
		p.changed = true
		if err := errors.Join(err, foldErr, p.poll(t.Context(), time.Now())); err != nil || snapshots != i+1 {
			t.Fatalf("step %d: %d snapshots, want %d; %v", i, snapshots, i+1, err)
		}
	}
}

// TestRunPublishesOnce: what was built after the first snapshot gets one, though no row changes.
func TestRunPublishesOnce(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	snapshots := 0
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot {
		if snapshots++; snapshots == 2 {
			cancel()
		}
		return u.Snapshot
	}, zerolog.Nop())
	if err := l.Refresh(ctx); err != nil {
		t.Fatal(err)
	}
	if l.Run(ctx, time.Hour); snapshots != 2 {
		t.Errorf("%d snapshots, want 2", snapshots)
	}
}

// TestCatchUpSharesReads: callers that have written while a slow read was running share the next one.
func TestCatchUpSharesReads(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { return u.Snapshot }, zerolog.Nop())
	const many = 64
	l.mu.Lock() // like a slow read
	var callers sync.WaitGroup
	for range many {
		callers.Go(func() {
			if err := l.CatchUp(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	for l.requests.Load() < many {
		<-time.After(time.Millisecond)
	}
	l.mu.Unlock()
	callers.Wait()
	if reads := l.Reads(); reads != 1 {
		t.Errorf("%d callers cost %d reads", many, reads)
	}
}

// TestLeftOutIsNamedInLog: the log names everything that was left out, and whether the row
// still counts.
func TestLeftOutIsNamedInLog(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	db, err := sql.Open(sqlite.Driver, store.Path())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	_, err = db.ExecContext(t.Context(), `INSERT INTO backends (id, region, wg_ip, port, weight) VALUES ('bad', 'us', '10.0.0.9', 0, -1), ('good', 'us', '10.0.0.9', 80, 1);
		INSERT INTO backend_options (id, country, draining, proxy_protocol) VALUES ('good', 'xx9', 1, 'v7')`)
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { return u.Snapshot }, zerolog.New(&log))
	if err := l.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`"row":"bad","field":"port","message":"invalid row ignored: `, `"row":"bad","field":"weight","message":"invalid row ignored: `,
		`"row":"good","field":"country","message":"invalid field ignored: `, `"row":"good","field":"proxy_protocol","message":"invalid field ignored: `,
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log does not say %s:\n%s", want, log.String())
		}
	}
}

// TestChangeAmongManyRules: a change of a backend keeps the parsed client rules and their problems, and one
// more invalid row logs only that row.
func TestChangeAmongManyRules(t *testing.T) {
	store, db := replicatingStore(t)
	var log bytes.Buffer
	var snap *mesh.Snapshot
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { snap = u.Snapshot; return snap }, zerolog.New(&log))
	change := func(statement string) {
		t.Helper()
		log.Reset()
		_, err := db.ExecContext(t.Context(), statement)
		if _, foldErr := store.Fold(t.Context()); errors.Join(err, foldErr, l.Refresh(t.Context())) != nil {
			t.Fatal(statement, err, foldErr)
		}
	}
	change(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 120)
		INSERT INTO client_rules (id, clients, action) SELECT i, '10.0.0.' || i, iif(i = 7, 'maybe', 'deny') FROM n`)
	for d, _ := store.Fold(t.Context()); len(d.Records) > 0; d, _ = store.Fold(t.Context()) {
	}
	change("SELECT 1")
	rules := snap.ClientRules

	change("INSERT INTO backends (id, region, wg_ip, port) VALUES ('good', 'us', '10.0.0.9', 80)")
	if snap.Backends.Len() != 1 || len(snap.ClientRules) != 119 || &snap.ClientRules[0] != &rules[0] || len(snap.Problems) != 1 || log.Len() > 0 {
		t.Errorf("after a backend: %d rules, want the same 119; problems %v; log %q", len(snap.ClientRules), snap.Problems, &log)
	}
	change("UPDATE client_rules SET action = 'perhaps' WHERE id = '9'")
	if len(snap.ClientRules) != 118 || strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), `"row":"9"`) {
		t.Errorf("after another invalid rule: %d rules, log %q", len(snap.ClientRules), &log)
	}

	// The loader reads a write of another program before it has a record, and again afterwards.
	_, err := db.ExecContext(t.Context(), "DELETE FROM client_rules WHERE id = '10'")
	err = errors.Join(err, l.Refresh(t.Context()))
	_, foldErr := store.Fold(t.Context())
	if err := errors.Join(err, foldErr, l.refreshIfChanged(t.Context())); err != nil {
		t.Fatal(err)
	}
	rules = snap.ClientRules
	if change("UPDATE backends SET weight = 2"); len(rules) != 117 || &snap.ClientRules[0] != &rules[0] {
		t.Errorf("the first change of a backend after one of %d rules parses them again", len(rules))
	}
}
