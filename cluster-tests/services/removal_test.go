package services

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRemovalWithBackendsOpensNothing: strangers try the default listeners, while one POP removes an app and the other
// takes that back. They reach neither the app nor its fallback.
func TestRemovalWithBackendsOpensNothing(t *testing.T) {
	needs.Declare(t, needs.CPU)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	near, far := m.POPs[0], m.POPs[1]
	harness.MustRunAt(t, near, "service add db --private --fallback spare")
	for i, app := range []string{"db", "db", "spare"} {
		id := fmt.Sprint(app, i)
		harness.MustRunAt(t, m.POPs[i%2], "backend add %s --app %s --addr %s", id, app, harness.StartBackend(t, id, "sa").Addr)
	}
	rows := near.MustRun(t, "export")

	var strangers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer strangers.Wait()
	defer stop()
	for _, p := range m.POPs {
		strangers.Go(func() {
			for ctx.Err() == nil {
				if v, err := p.DialBackend(""); err == nil {
					v.Close()
					t.Errorf("the default listener of %s served a stranger", p.Node)
					return
				}
			}
		})
	}
	for range 10 {
		harness.MustRunAt(t, near, "service remove db --with-backends --wait 30s")
		harness.WaitForResult(t, "SELECT id FROM backends", "spare2", m.POPs...)
		harness.MustRunAt(t, far, "undo %s --yes --wait 30s", near.LatestChange(t).Change)
	}
	stop()
	strangers.Wait()
	if got := near.MustRun(t, "export"); got != rows {
		t.Errorf("the rows after the undo are\n%s\nwant\n%s", got, rows)
	}
	harness.MustRunAt(t, near, "service remove db")
	harness.MustRunAt(t, near, "service add db --default") // shows that the strangers would have noticed
	waitUntilServed(t, true, m.POPs...)
}
