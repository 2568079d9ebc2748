package tables

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/rs/zerolog"
)

// replicatingStore returns a store that makes records, and a connection of another program to its file.
func replicatingStore(t *testing.T) (*sqlite.Store, *sql.DB) {
	t.Helper()
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	now := func() int64 { return time.Now().UnixMilli() }
	if _, err := store.Replicate(t.Context(), sqlite.Replication{Life: sqlite.Life{Node: "sa"}, Save: func(sqlite.Life) error { return nil }, Now: now}); err != nil {
		t.Fatal(err)
	}
	db, err := sql.Open(sqlite.Driver, store.Path())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	db.SetMaxOpenConns(1)
	// After another program's checkpoint, Poll waits until the file is stable.
	if _, err := db.Exec("PRAGMA wal_autocheckpoint = 0"); err != nil {
		t.Fatal(err)
	}
	return store, db
}

// writeAsOther makes a write as another program.
func writeAsOther(db *sql.DB, w meshtest.Write) (err error) {
	columns := mesh.Tables.Get(w.Table).Names()
	if w.Row == nil {
		_, err = db.Exec(fmt.Sprintf("DELETE FROM %s WHERE %s = ?", w.Table, columns[0]), w.Key)
	} else {
		_, err = db.Exec(fmt.Sprintf("REPLACE INTO %s (%s) VALUES (?%s)", w.Table, strings.Join(columns, ", "), strings.Repeat(", ?", len(columns)-1)), w.Row...)
	}
	return err
}

func writeAsPOP(ctx context.Context, store *sqlite.Store, w meshtest.Write) error {
	table := sqlite.Table{Name: w.Table, Columns: mesh.Tables.Get(w.Table).Names()}
	return store.Write(ctx, func(tx *sqlite.Tx) (err error) {
		if w.Row == nil {
			_, err = tx.Delete(table, w.Key)
			return err
		}
		columns := map[string]any{}
		for i, name := range table.Columns[1:] {
			columns[name] = w.Row[i+1]
		}
		return tx.Put(table, w.Key, columns)
	})
}

func TestSnapshotAfterChangesEqualsThatOfAllRows(t *testing.T) {
	store, db := replicatingStore(t)
	var got *mesh.Snapshot
	l := NewLoader(LoaderConfig{Self: meshtest.Self}, store, func(u Update) *mesh.Snapshot { got = u.Snapshot; return got }, zerolog.Nop())
	p := poller{loader: l, verifier: verifier{next: time.Now().Add(time.Hour)}}
	if err := l.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	for step := range meshtest.RandomSteps(t, 200) {
		var err error
		for _, w := range step.Writes {
			switch step.Random.IntN(3) {
			case 0:
				err = errors.Join(err, writeAsOther(db, w))
			case 1:
				err = errors.Join(err, writeAsPOP(t.Context(), store, w))
			default:
				err = errors.Join(err, writeAsPOP(t.Context(), store, w), l.CatchUp(t.Context()))
			}
		}
		if step.Random.IntN(2) == 0 {
			_, foldErr := store.Fold(t.Context())
			err = errors.Join(err, foldErr)
		}
		if err := errors.Join(err, p.poll(t.Context(), time.Now())); err != nil {
			t.Fatal(err)
		}
		want := step.Fresh
		if !reflect.DeepEqual(meshtest.Backends(got.Backends), meshtest.Backends(want.Backends)) || !reflect.DeepEqual(got.Services, want.Services) {
			t.Fatalf("after %v:\n%+v\nof all rows:\n%+v", step.Writes, meshtest.Backends(got.Backends), meshtest.Backends(want.Backends))
		}
		rules := slices.SortedFunc(slices.Values(got.ClientRules), func(a, b mesh.ClientRule) int { return strings.Compare(a.ID, b.ID) })
		if apps := got.ServicesSince(want); apps != nil || !slices.Equal(rules, want.ClientRules) {
			t.Fatalf("after %v, the apps %q differ, or the rules: %v, want %v", step.Writes, apps, rules, want.ClientRules)
		}
	}
}

// Without a write of another program, only a fault of the disk can be found.
func TestVerificationWaitsLongerOnlyIfNoOtherProgramHasWritten(t *testing.T) {
	store, db := replicatingStore(t)
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { return u.Snapshot }, zerolog.Nop())
	now := time.Now()
	v := verifier{loader: l, isWatched: true, outsideWrites: store.OutsideWrites(), skipUntil: now.Add(time.Minute)}
	if v.mayFindChange(now) || !v.mayFindChange(v.skipUntil) {
		t.Error("an untouched file is not verified at its time, and only then")
	}
	err := writeAsOther(db, meshtest.Write{Table: "backend_pops", Key: "a", Row: []any{"a", "eu"}})
	if _, pollErr := store.Poll(t.Context()); errors.Join(err, pollErr) != nil || !v.mayFindChange(now) {
		t.Errorf("no verification after another program's write (%v, %v)", err, pollErr)
	}
}
