package tables

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// TestIdleWatchSleeps: while nothing is written, Run relies on the kernel's reports. It
// polls a tenth as often as it would without them.
func TestIdleWatchSleeps(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	store, err := sqlite.Open(t.Context(), filepath.Join(t.TempDir(), "routing.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	l := NewLoader(LoaderConfig{}, store, func(u Update) *mesh.Snapshot { return u.Snapshot }, zerolog.Nop())
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	watching.Go(func() { l.Run(ctx, time.Hour) })
	defer watching.Wait()
	defer cancel()
	<-time.After(2*activeWindow + idlePollInterval) // opening the file causes reports, too
	const lasts = 5 * idlePollInterval
	before := l.Progress()
	<-time.After(lasts)
	// A poll adds 8: for its begin, its end and three steps.
	if n := l.Progress() - before; n > 8*uint64(lasts/activePollInterval)/2 {
		t.Errorf("%d begins, ends and steps of looks in %s, half as many as without the kernel's word", n, lasts)
	}
}
