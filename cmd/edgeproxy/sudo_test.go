package main

import (
	"bytes"
	"strings"
	"testing"
)

func TestSuggestedCommandsHaveSudoIfTheCallerHasUsedIt(t *testing.T) {
	c := &cli{environ: []string{"SUDO_USER=anna"}, commands: []string{"status", "service", "undo"}}
	for _, want := range []string{ // + stands for the sudo that is added
		"to undo this change: +edgeproxy undo eu:8",
		"1 warning:\n  web is down\n    +edgeproxy undo eu:8\n    +edgeproxy service set web --hard 8\n",
		`"+edgeproxy status" shows why; +edgeproxy undo eu:1 && +edgeproxy status, or run +edgeproxy service list`,
		`run "sudo edgeproxy status", or: sudo edgeproxy status`,
		"restart the edgeproxy service: edgeproxy runs without it; see journalctl -u edgeproxy",
		"kubectl exec edgeproxy-0 -- /edgeproxy status",
	} {
		message := strings.ReplaceAll(want, "+", "")
		if got := c.withSudo(message); got != strings.ReplaceAll(want, "+", "sudo ") {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := (&cli{commands: c.commands}).withSudo(message); got != message {
			t.Errorf("without sudo: got %q", got)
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
		var out bytes.Buffer
		run(strings.Fields(command), nil, &out, &out, []string{"SUDO_USER=anna"})
		if !strings.Contains(out.String(), want) {
			t.Errorf("%s: want %q in %q", command, want, &out)
		}
	}
}
