package meshwide

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

type fixedPOPs poplist.List

func (l *fixedPOPs) POPs() *poplist.List { return (*poplist.List)(l) }

func TestDropsInTheFirstMinute(t *testing.T) {
	eu := []string{"eu"}
	for name, c := range map[string]struct {
		pops   fixedPOPs
		recent bool
		drops  int
	}{
		"alone":                {},
		"after a recent purge": {recent: true, drops: 1},
		"taken for stopped":    {pops: fixedPOPs{Missing: eu, Notified: eu}, drops: 5},
		"only cut off":         {pops: fixedPOPs{Missing: eu}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got dropLog
			snapshot := func() *mesh.Snapshot { return &mesh.Snapshot{Services: []mesh.Service{{App: "web", Cache: true}}} }
			p := NewPurges(PurgesConfig{Peers: &c.pops, Snapshot: snapshot, Now: time.Now, Drop: got.Drop}, questions.New(nil), zerolog.Nop())
			at := time.Now().Add(-11 * time.Second)
			if c.recent {
				at = at.Add(2 * time.Second)
			}
			p.SetRows([][]any{sqlite.Purges.Changed(nil, "1", map[string]any{"app": "web", "at_ms": at.UnixMilli()})})
			ctx, cancel := context.WithTimeout(t.Context(), 59*time.Second)
			defer cancel()
			if p.Run(ctx); len(got) != c.drops {
				t.Errorf("%s: drops %q, want %d", name, got, c.drops)
			}
		})
	}
}
