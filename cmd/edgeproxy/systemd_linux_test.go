package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// withSystemctl puts a systemctl on the PATH that shows these states, and changes to an empty directory.
func withSystemctl(t *testing.T, load, active string) {
	t.Helper()
	dir, script := t.TempDir(), "#!/bin/sh\necho LoadState="+load+"\necho ActiveState="+active+"\n"
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	t.Chdir(t.TempDir())
}

func TestSecondPOPCanBeCancelled(t *testing.T) {
	for state, notice := range map[string]string{"active": "a POP already runs on this machine", "inactive": "sudo systemctl start edgeproxy"} {
		t.Run(state, func(t *testing.T) {
			withSystemctl(t, "loaded", state)
			term := onTerminal(t, 80, 24)
			term.shows(notice)
			term.shows("press Ctrl-C")
			if _, err := term.master.WriteString("\x03"); err != nil {
				t.Fatal(err)
			}
			if err := term.cmd.Wait(); err == nil {
				t.Error("a cancelled start exits with 0")
			}
			if files, err := os.ReadDir("."); err != nil || len(files) > 0 {
				t.Errorf("a cancelled start has left %v (%v)", files, err)
			}
		})
	}
}

func TestFirstPOPStartsWithoutWarning(t *testing.T) {
	withSystemctl(t, "not-found", "inactive")
	if err := os.Mkdir("routing.db", 0o755); err != nil { // ends the POP before it takes the default ports
		t.Fatal(err)
	}
	term := onTerminal(t, 80, 24)
	term.shows("routing.db")
	if strings.Contains(term.text(), "second POP") {
		t.Errorf("warns although the service is not installed:\n%s", term.text())
	}
}
