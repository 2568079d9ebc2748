package replication

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRestoreUnderWrites: a POP restores backups while changes arrive from
// another POP. The file is sound each time, and the POP goes on.
func TestRestoreUnderWrites(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks)
	a, p := m.POPs[0], m.POPs[1]
	m.AddRows(t, a, "shared")
	w := &writer{prefix: "api", write: byAPI(a, harness.RefusingAddr(t))}
	stop := startWriters(t, fastWrites(), w)
	for round := range sizeFor(t, 4, 10, 20) {
		backup := filepath.Join(p.Dir, fmt.Sprintf("backup-%d.db", round))
		p.MustRun(t, "backup", backup)
		p.MustRun(t, "restore", backup)
		id := fmt.Sprintf("mark-%d", round)
		if err := p.Write(harness.InsertSQL(harness.BackendRow(id, "sa", harness.RefusingAddr(t)))); err != nil {
			t.Fatalf("round %d, right after a restore: %v", round, err)
		}
		if got := strings.TrimSpace(p.SQL(t, "PRAGMA integrity_check")); got != "ok" {
			t.Fatalf("round %d: integrity_check: %s", round, got)
		}
		harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE id='"+id+"'", "1", m.POPs...)
		if lines := p.Log.Lines("not a valid SQLite database"); len(lines) > 0 {
			t.Fatalf("round %d: %s", round, lines[0])
		}
	}
	stop()
	checkNoLoss(t, m, w)
}
