package operator

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// rowsOf returns the rows that operators write, as this POP has them: backends, their options and services.
func rowsOf(t testing.TB, p *harness.POP) string {
	return p.SQL(t, "SELECT * FROM backends ORDER BY id") + p.SQL(t, "SELECT * FROM backend_options ORDER BY id") + p.SQL(t, "SELECT app, listen, hard_limit FROM services ORDER BY app")
}

// TestMistakes makes typical mistakes of operators on a mesh that serves clients. The history of another
// POP shows each of them, and one command undoes it on all POPs.
func TestMistakes(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3, append(harness.TrustProxyHeaders, harness.NoHealthChecks)...)
	list := []harness.Row{harness.StartBackend(t, "sa-a", "sa").Row(), harness.StartBackend(t, "us-a", "us").Row(), harness.StartBackend(t, "us-b", "us").Row(), harness.StartBackend(t, "eu-a", "eu").Row()}
	m.POPs[0].Seed(t, list...)
	backup := filepath.Join(t.TempDir(), "old.db")
	for _, args := range [][]string{
		{"service", "add", "shop", "--hard", "500"}, {"backend", "set", list[1].ID, "--country", "BR"}, {"backup", backup},
		{"backend", "set", list[0].ID, "--weight", "7"}, {"backend", "drain", list[3].ID},
	} {
		m.POPs[0].MustRun(t, args...)
	}
	same := func(want string) func() error {
		return func() error {
			for i, p := range m.POPs {
				if got := rowsOf(t, p); got != want {
					return fmt.Errorf("POP %d has\n%s\nwant\n%s", i, got, want)
				}
			}
			return nil
		}
	}
	good := rowsOf(t, m.POPs[0])
	harness.Eventually(t, harness.WaitTimeout, same(good))
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, list[0].ID, "up") // the router has the rows later than the table
	client := m.POPs[2].ConnectToBackend(t, "192.0.2.1")

	for i, mistake := range []struct {
		name string
		sql  string
		args []string
		via  string
		want string // in the output of "history"
	}{
		{name: "UPDATE without WHERE", sql: "UPDATE backends SET healthy=0", want: "healthy 1 → 0"},
		{name: "a region deleted", sql: "DELETE FROM backends WHERE region='us'", want: "backends deleted: " + list[1].ID},
		{name: "a wrong port", sql: "UPDATE backends SET port=1", want: "→ 1"},
		{name: "a wrong app", sql: "UPDATE backends SET app='wbe' WHERE region <> 'eu'", want: "→ wbe"},
		{name: "a limit for all", sql: "UPDATE backends SET hard_limit=1", want: "hard_limit 0 → 1"},
		{name: "an old file imported", sql: "INSERT OR REPLACE INTO backends SELECT id, app, 'sa', wg_ip, port, 1, 1, 1, 1, 0 FROM backends", want: "region us → sa"},
		{name: "the table emptied", sql: "BEGIN; DELETE FROM backends; DELETE FROM backend_options; DELETE FROM services; COMMIT", want: "services deleted: shop"},
		{name: "the wrong backend removed", args: []string{"backend", "remove", list[1].ID}, via: "cli", want: "backends deleted: " + list[1].ID},
		{name: "the wrong service removed", args: []string{"service", "remove", "shop"}, via: "cli", want: "services deleted: shop"},
		{name: "an old backup restored everywhere", args: []string{"restore", "--as-written", backup}, via: "restore", want: "weight 7 → "},
		{name: "an undo of the wrong change", via: "undo"},
	} {
		from, by := m.POPs[i%3], m.POPs[(i+1)%3]
		before := from.LatestChange(t) // its own: the others may not have it yet
		switch {
		case mistake.sql != "":
			from.SQL(t, mistake.sql)
			mistake.via = "sqlite3"
		default:
			if mistake.args == nil {
				mistake.args = []string{"undo", before.Change, "--yes"}
			}
			from.MustRun(t, mistake.args...)
		}
		bad := rowsOf(t, from)
		if bad == good {
			t.Errorf("%s changed nothing", mistake.name)
		}
		harness.Eventually(t, harness.WaitTimeout, same(bad))
		var found api.Change
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if found = by.LatestChange(t); found.Change == before.Change || found.Via != mistake.via || found.POP != from.Node {
				return fmt.Errorf("%s: the latest change is %+v", mistake.name, found)
			}
			return nil
		})
		if _, out, _ := by.Run(t, "history", found.Change); !strings.Contains(out, mistake.want) {
			t.Errorf("%s: the history has no %q:\n%s", mistake.name, mistake.want, out)
		}
		by.MustRun(t, "undo", found.Change, "--yes")
		if err := harness.WaitFor(harness.WaitTimeout, same(good)); err != nil {
			t.Fatalf("after the undo of %s: %v", mistake.name, err)
		}
	}
	client.CheckAlive(t)
	m.POPs[1].ConnectToBackend(t, "192.0.2.2")
}

// TestLossWarning: every POP warns of a change that takes most of an app's backends away, and names the
// command that undoes it.
func TestLossWarning(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, append(harness.TrustProxyHeaders, harness.NoHealthChecks)...)
	list := []harness.Row{harness.StartBackend(t, "us-a", "us").Row()}
	for _, id := range []string{"sa-a", "sa-b", "sa-c", "sa-d"} {
		list = append(list, harness.StartBackend(t, id, "sa").Row())
	}
	m.POPs[0].Seed(t, list...)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := len(m.POPs[1].Backends(t)); n != len(list) {
			return fmt.Errorf("%d backends", n)
		}
		return nil
	})
	for _, p := range m.POPs { // after that, each POP has counted all five
		p.MustRun(t, "backend", "enable", "us-a")
	}
	m.POPs[1].SQL(t, "UPDATE backends SET healthy=0 WHERE region='sa'")
	var command string
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			for _, w := range p.Status(t).Warnings {
				if strings.Contains(w.Text, "a change took 4 of 5 backends out of service") {
					command = w.Command
					return nil
				}
			}
			return fmt.Errorf("warnings %+v", p.Status(t).Warnings)
		})
		p.ExpectLog(t, "warning begins", "backends-lost-by-a-change", command)
		if n := p.Metric(t, "edgeproxy_app_backends_taken_away"); n != 4 {
			t.Errorf("the metric is %v", n)
		}
	}
	m.POPs[0].MustRun(t, append(strings.Fields(command)[1:], "--yes")...)
	for _, p := range m.POPs {
		harness.WaitForWarning(t, p, false, "a change took")
	}
}

// TestLossWarningInAnswer: the command that makes such a change prints the warning, too.
func TestLossWarningInAnswer(t *testing.T) {
	needs.Declare(t, needs.Quiet) // the answer waits only a second for the history
	p := harness.StartPOP(t, harness.StartBackends(t, "sa", "us", "eu", "ap", "af"), harness.NoHealthChecks)
	p.MustRun(t, "backend", "enable", "us-1") // after that, the POP has counted all five
	warnings := harness.ExpectOutput(t, p, "backend remove sa-1 eu-1 ap-1 af-1", "removed")
	harness.ExpectWords(t, warnings, "4 of 5 backends out of service: edgeproxy undo ")
}
