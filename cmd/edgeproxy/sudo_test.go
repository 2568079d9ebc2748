package main

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

func TestSuggestedCommandsHaveSudoIfTheCallerHasUsedIt(t *testing.T) {
	c := &cli{isRoot: true, environ: []string{"SUDO_USER=anna"}, commands: []string{"status", "service", "undo"}}
	for _, want := range []string{ // + stands for the sudo that is added
		"to undo this change: +edgeproxy undo eu:8",
		"1 warning:\n  web is down\n    +edgeproxy undo eu:8\n    +edgeproxy service set web --hard 8\n",
		`"+edgeproxy status" shows why; +edgeproxy undo eu:1 && +edgeproxy status, or run +edgeproxy service list`,
		`run "sudo edgeproxy status", or: sudo edgeproxy status`,
		"restart the edgeproxy service: edgeproxy runs without it; see journalctl -u edgeproxy",
		"kubectl exec edgeproxy-0 -- /edgeproxy status",
		`the site's app: +edgeproxy service set web --match 'X-Via: edgeproxy status' --a='it'"'"'s; edgeproxy undo'; +edgeproxy status`,
		`"X-Via: edgeproxy status" is invalid; the app's log and "+edgeproxy status" show the POP's reason`,
	} {
		message := strings.ReplaceAll(want, "+", "")
		if got := c.withSudo(message); got != strings.ReplaceAll(want, "+", "sudo ") {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := (&cli{isRoot: true, commands: c.commands}).withSudo(message); got != message {
			t.Errorf("without sudo: got %q", got)
		}
		if got := (&cli{environ: c.environ, commands: c.commands}).withSudo(message); got != message {
			t.Errorf("under sudo -u: got %q", got)
		}
	}
}

func TestNotesAndErrorsGetSudoButJSONDoesNot(t *testing.T) {
	t.Chdir(t.TempDir())
	for command, want := range map[string]string{
		"backend add a --app web --region eu --addr 192.0.2.1:80 --db a.db":        "web site: sudo edgeproxy service add web",
		"backend add a --app web --region eu --addr 192.0.2.1:80 --db b.db --json": "web site: edgeproxy service add web",
		"backend set a --weight 0 --db a.db":                                       `run "sudo edgeproxy backend drain ID"`,
	} {
		if os.Geteuid() != 0 {
			want = strings.ReplaceAll(want, "sudo ", "")
		}
		var out bytes.Buffer
		run(strings.Fields(command), nil, &out, &out, []string{"SUDO_USER=anna"})
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: want %q in %q", command, want, &out)
		}
	}
}

func TestValuesOfRowsGetNoSudo(t *testing.T) {
	const value = "X-Via: edgeproxy lab"
	cells := []api.Cell{{Table: "services", Key: "web", Column: "note", Old: "", New: value}}
	var out bytes.Buffer
	c := &cli{stdout: &out, isRoot: true, environ: []string{"SUDO_USER=anna"}, commands: []string{"lab", "undo"}}
	err := errors.Join(
		c.printChanges([]api.Change{{Cells: cells, Rows: 1}}, true),
		c.printUndone(api.Undone{Cells: cells, Rows: 1}, api.Undo{}),
		c.printApplied(api.Applied{Differences: []api.Difference{{Name: value}}, Change: "eu:1"}),
	)
	if err != nil || strings.Count(out.String(), value) != 3 || strings.Count(out.String(), "sudo edgeproxy undo") != 2 {
		t.Errorf("got %v and:\n%s", err, &out)
	}
}
