package clustertests

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestKilledWhileWritten: one of three POPs is killed by kill -9 while sqlite3 and the API write
// to it. No acknowledged row is lost, the database is intact each time, and the POP is soon back
// in the mesh. That is done 20 times, or 10 times with -short.
func TestKilledWhileWritten(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // a mesh under writes, killed again and again
	t.Parallel()
	rounds := harness.Rounds(10, 20)
	m := harness.NewMesh(t, 3)
	p := m.POPs[1]
	p.SetEnv("EDGEPROXY_API_ADDR", p.API) // the writers use the same address after a restart

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	writers := []*writer{{prefix: "sql", write: bySQL(p, harness.RefusingAddr(t))}, {prefix: "api", write: byAPI(p, harness.RefusingAddr(t))}}
	acks := make([]atomic.Int64, len(writers))
	for i, w := range writers {
		all.Go(func() { w.run(ctx, func() { acks[i].Add(1) }) })
	}
	// more waits until n more rows of each writer are acknowledged.
	more := func(n int64) {
		t.Helper()
		for i := range acks {
			want := acks[i].Load() + n
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if acks[i].Load() < want {
					return fmt.Errorf("%s writes nothing", writers[i].prefix)
				}
				return nil
			})
		}
	}

	r := harness.NewRand(t)
	var back, seen []time.Duration
	for round := range rounds {
		more(1 + r.Int64N(12))
		p.Kill(t)
		if got := strings.TrimSpace(p.SQL(t, "PRAGMA integrity_check")); got != "ok" {
			t.Fatalf("round %d: integrity_check: %s", round, got)
		}
		began := time.Now()
		p.Launch(t)
		p.WaitFor(t, func() error { return harness.CheckMesh(p, m.POPs[0], m.POPs[2]) })
		back = append(back, time.Since(began))
		mark := fmt.Sprintf("mark-%d", round)
		p.SQL(t, harness.InsertSQL(harness.BackendRow(mark, "sa", harness.RefusingAddr(t))))
		harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id='"+mark+"'", "1", m.POPs...)
		seen = append(seen, time.Since(began))
	}
	more(1)
	stop()
	all.Wait()
	t.Logf("after kill -9, from its start: back in the mesh %s; a new write is on all %s", harness.Quantiles(back), harness.Quantiles(seen))
	for _, d := range back {
		if d > 30*time.Second {
			t.Errorf("it took %s to be back in the mesh", d)
		}
	}

	harness.WaitForEqualRows(t, 3*harness.ConvergeTimeout, m.POPs...)
	for _, w := range writers {
		t.Logf("%s: %d rows acknowledged, %d refused or cut short, the last by: %v", w.prefix, len(w.acked), w.refused, w.lastErr)
		for _, p := range m.POPs {
			if lost := w.missingRows(t, p); len(lost) > 0 {
				t.Errorf("%s lacks %d acknowledged rows of %s: %.200q", p.Node, len(lost), w.prefix, lost)
			}
		}
	}
	for _, line := range p.Log.Lines("panic") {
		t.Errorf("the log says: %s", line)
	}
}
