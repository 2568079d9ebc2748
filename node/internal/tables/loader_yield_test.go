package tables

import (
	"context"
	"database/sql"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// countedWrites is a Replication that counts the calls that lead to a write.
type countedWrites struct{ count int }

func (c *countedWrites) TakeLocalChanges(context.Context) (bool, error) { c.count++; return false, nil }
func (c *countedWrites) Telemetry(time.Time) sqlite.Telemetry           { c.count++; return sqlite.Telemetry{} }
func (c *countedWrites) LacksGuards(context.Context) bool               { return false }
func (c *countedWrites) Partial() bool                                  { return false }

func TestPollYieldsToAnotherProgram(t *testing.T) {
	const ms, insert, byAPI = time.Millisecond, "INSERT INTO backends (id, app, region, wg_ip, port) VALUES (random(), 'a', 'eu', '10.0.0.1', 80)", "API"
	type step struct {
		after  time.Duration
		action string
		writes bool
	}
	for name, steps := range map[string][]step{
		"single change":   {{0, insert, false}, {9 * ms, "", false}, {ms, "", true}},
		"slow statement":  {{0, insert, false}, {0, "BEGIN;" + insert, false}, {600 * ms, "", false}, {0, "COMMIT", false}, {10 * ms, "", true}},
		"lock that stays": {{0, insert, false}, {0, "BEGIN IMMEDIATE", false}, {time.Second, "", true}},
		"steady writer":   {{0, insert, false}, {400 * ms, insert, false}, {400 * ms, insert, false}, {200 * ms, insert, true}, {400 * ms, insert, true}, {501 * ms, insert, false}},
		"API":             {{0, insert, false}, {0, byAPI, true}, {time.Minute, insert, false}},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
			if err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			other, err := sql.Open(sqlite.Driver, store.Path())
			if err != nil {
				t.Fatal(err)
			}
			defer other.Close()
			var writes countedWrites
			l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { return u.Snapshot }, zerolog.Nop())
			l.SetReplication(&writes)
			p := poller{loader: l, verifier: verifier{next: time.Now().Add(time.Hour)}}
			for i, s := range steps {
				time.Sleep(s.after)
				if s.action == byAPI {
					err = l.CatchUp(t.Context())
				} else if s.action != "" {
					_, err = other.Exec(s.action)
				}
				if writes.count = 0; err == nil {
					err = p.poll(t.Context(), time.Now())
				}
				if err != nil || (writes.count > 0) != s.writes || l.Reads() == 0 {
					t.Fatalf("%s, step %d: %d writes and %d reads, %v", name, i, writes.count, l.Reads(), err)
				}
			}
		})
	}
}

// lateWrite is a Replication that takes one change, which is made after the poll has looked for changes.
type lateWrite struct {
	countedWrites
	store *sqlite.Store
}

func (w *lateWrite) TakeLocalChanges(ctx context.Context) (bool, error) {
	if w.count++; w.count > 1 {
		return false, nil
	}
	return true, w.store.Write(ctx, func(tx *sqlite.Tx) error {
		return tx.Put(sqlite.Backends, "sa-1", map[string]any{"app": "a", "region": "sa", "wg_ip": "10.0.0.1", "port": 80})
	})
}

func TestChangeAtTheEndOfAYieldIsRead(t *testing.T) {
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	backends := 0
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { backends = u.Snapshot.Backends.Len(); return u.Snapshot }, zerolog.Nop())
	l.SetReplication(&lateWrite{store: store})
	p := poller{loader: l, localChanges: true, verifier: verifier{next: time.Now().Add(time.Hour)}}
	for p.localChanges && err == nil {
		err = p.poll(t.Context(), time.Now())
	}
	if err != nil || backends != 1 {
		t.Errorf("the snapshot has %d backends, want 1; %v", backends, err)
	}
}
