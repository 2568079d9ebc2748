package tables

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

type syncInParts struct {
	Replication
	end time.Time
}

func (s syncInParts) Partial() bool { return time.Now().Before(s.end) }

func (syncInParts) LacksGuards(context.Context) bool { return false }

func TestCatchUpWaitsOnlyForAShortSync(t *testing.T) {
	for length, want := range map[time.Duration]error{time.Second: nil, time.Minute: errPartial} {
		synctest.Test(t, func(t *testing.T) {
			store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
			if err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { return u.Snapshot }, zerolog.Nop())
			l.SetReplication(syncInParts{end: time.Now().Add(length)})
			if err := l.CatchUp(t.Context()); !errors.Is(err, want) {
				t.Errorf("during a sync of %s: %v, want %v", length, err, want)
			}
		})
	}
}
