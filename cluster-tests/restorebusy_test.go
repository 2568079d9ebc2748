package clustertests

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestRestoreUnderWrites: a POP restores backups while changes arrive from
// another POP. The file is sound each time, and the POP goes on.
func TestRestoreUnderWrites(t *testing.T) {
	t.Parallel()
	m := harness.NewMesh(t, 2)
	a, p := m.POPs[0], m.POPs[1]
	a.SQL(t, harness.InsertSQL(harness.BackendRow("shared", "sa", harness.RefusingAddr(t))))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	w := &writer{prefix: "api", write: byAPI(a, harness.RefusingAddr(t))}
	all.Go(func() { w.run(ctx, func() {}) })
	for round := range harness.Rounds(4, 20) {
		backup := filepath.Join(p.Dir, fmt.Sprintf("backup-%d.db", round))
		if err := p.RunCommand("backup", backup); err != nil {
			t.Fatal(err)
		}
		if err := p.RunCommand("restore", backup); err != nil {
			t.Fatal(err)
		}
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
	all.Wait()
	harness.WaitForEqualRows(t, 2*harness.ConvergeTimeout, m.POPs...)
	for _, x := range m.POPs {
		if lost := w.missingRows(t, x); len(lost) > 0 {
			t.Errorf("%s lacks %d rows: %.200q", x.Node, len(lost), lost)
		}
	}
}
