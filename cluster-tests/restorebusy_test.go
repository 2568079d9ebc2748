package clustertests

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// TestRestoreUnderWrites: a POP restores backups while changes arrive from
// another POP. The file is sound each time, and the POP goes on.
func TestRestoreUnderWrites(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 2)
	a, p := m.pops[0], m.pops[1]
	a.sql(t, insertSQL(backendRow("shared", "sa", refusingAddr(t))))
	waitForEqualRows(t, convergeTimeout, m.pops...)
	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	w := &writer{prefix: "api", write: byAPI(a, refusingAddr(t))}
	all.Go(func() { w.run(ctx, func() {}) })
	for round := range rounds(4, 20) {
		backup := filepath.Join(p.dir, fmt.Sprintf("backup-%d.db", round))
		if err := p.runCommand("backup", backup); err != nil {
			t.Fatal(err)
		}
		if err := p.runCommand("restore", backup); err != nil {
			t.Fatal(err)
		}
		id := fmt.Sprintf("mark-%d", round)
		if err := p.write(insertSQL(backendRow(id, "sa", refusingAddr(t)))); err != nil {
			t.Fatalf("round %d, right after a restore: %v", round, err)
		}
		if got := strings.TrimSpace(p.sql(t, "PRAGMA integrity_check")); got != "ok" {
			t.Fatalf("round %d: integrity_check: %s", round, got)
		}
		waitForResult(t, "SELECT count(*) FROM backends WHERE id='"+id+"'", "1", m.pops...)
		if lines := p.log.lines("not a sound SQLite database"); len(lines) > 0 {
			t.Fatalf("round %d: %s", round, lines[0])
		}
	}
	stop()
	all.Wait()
	waitForEqualRows(t, 2*convergeTimeout, m.pops...)
	for _, x := range m.pops {
		if lost := w.missingRows(t, x); len(lost) > 0 {
			t.Errorf("%s lacks %d rows: %.200q", x.Node, len(lost), lost)
		}
	}
}
