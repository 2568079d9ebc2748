package operator

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestUndoOfNothing: a second undo of a change writes nothing and fails, also with --json. The history finds
// the changes of one row, and prints their times with a zone.
func TestUndoOfNothing(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, []harness.Row{harness.StartBackend(t, "db", "eu").Row(), harness.StartBackend(t, "db-2", "eu").Row()}, "TZ=America/Lima")
	// write runs a command, and waits until the history has n changes of the row.
	write := func(command, id string, n int) {
		harness.MustRunAt(t, p, "%s", command)
		p.WaitFor(t, func() error {
			if all, err := harness.GetJSON[[]api.Change](p, "history?id="+id); len(all) != n {
				return fmt.Errorf("after %s: %+v, %v", command, all, err)
			}
			return nil
		})
	}
	write("backend set db-2 --soft 7", "db-2", 1)
	write("backend set db --soft 9", "db", 1)
	change := p.LatestChange(t).Change
	write("undo --yes "+change, "db", 2)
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
