package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestKilledWhileWritten: one of three POPs is killed by kill -9 while sqlite3 and the API write
// to it. No acknowledged row is lost, the database is intact each time, and the POP is soon back
// in the mesh. That is done 10 times, or 20 times in the variants.
func TestKilledWhileWritten(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.CPU)
	m := harness.PlanMesh(t, 3, harness.NoHealthChecks)
	p := m.POPs[1]
	p.SetEnv("EDGEPROXY_API_ADDR", harness.FreeAddress(t)) // the writers use the same address after a restart
	m.Start(t)

	writers := []*writer{{prefix: "sql", write: bySQL(p, harness.RefusingAddr(t))}, {prefix: "api", write: byAPI(p, harness.RefusingAddr(t))}}
	stop := startWriters(t, fastWrites(), writers...)
	// more waits until n more rows of each writer are acknowledged.
	more := func(n int64) {
		t.Helper()
		for _, w := range writers {
			want := w.ackCount.Load() + n
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if w.ackCount.Load() < want {
					return fmt.Errorf("%s writes nothing", w.prefix)
				}
				return nil
			})
		}
	}

	r := harness.NewRand(t)
	var back, seen []time.Duration
	for round := range sizeFor(t, 10, 10, 20) {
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
	t.Logf("after kill -9, from its start: back in the mesh %s; a new write is on all %s", harness.Quantiles(back), harness.Quantiles(seen))
	if d := slices.Max(back); d > harness.ConvergeTimeout {
		t.Errorf("it took %s to be back in the mesh", d)
	}
	checkNoLoss(t, m, writers...)
	for _, line := range p.Log.Lines("panic") {
		t.Errorf("the log says: %s", line)
	}
}
