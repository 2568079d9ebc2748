package clustertests

import (
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestUndoOfNothing: a second undo of a change writes nothing and fails, also with --json. The history finds
// the changes of one row, and prints their times with a zone.
func TestUndoOfNothing(t *testing.T) {
	t.Parallel()
	p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "db", "eu").Row(), harness.StartBackend(t, "db-2", "eu").Row()}, "TZ=America/Lima")
	p.MustRun(t, "backend", "set", "db-2", "--soft", "7")
	p.MustRun(t, "backend", "set", "db", "--soft", "9")
	change := p.LatestChange(t).Change
	p.MustRun(t, "undo", change, "--yes")
	p.MustRun(t, "undo", change)
	for _, format := range []string{"--json=false", "--json"} {
		if code, _, errs := p.Run(t, "undo", change, "--yes", format); code != 1 || !strings.Contains(errs, "nothing was undone") {
			t.Errorf("%s: exit code %d, %s", format, code, errs)
		}
	}
	out := p.MustRun(t, "history", "--id", "db")
	if times := regexp.MustCompile(`\d\d:\d\d:\d\d UTC `).FindAllString(out, -1); len(times) != 2 || strings.Contains(out, "db-2") {
		t.Errorf("want the change and its undo, with times in UTC:\n%s", out)
	}
}
