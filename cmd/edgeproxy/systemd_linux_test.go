package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const secondPOPWarning = "a POP already runs on this machine"

// withSystemctl puts a systemctl on the PATH that exits with this status, and changes to an empty directory.
func withSystemctl(t *testing.T, status string) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\nexit "+status+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	t.Chdir(t.TempDir())
}

func TestSecondPOPCanBeCancelled(t *testing.T) {
	withSystemctl(t, "0")
	term := onTerminal(t, 80, 24)
	term.shows(secondPOPWarning)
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
}

func TestFirstPOPStartsWithoutWarning(t *testing.T) {
	withSystemctl(t, "3")
	if err := os.Mkdir("routing.db", 0o755); err != nil { // ends the POP before it takes the default ports
		t.Fatal(err)
	}
	term := onTerminal(t, 80, 24)
	term.shows("routing.db")
	if strings.Contains(term.text(), secondPOPWarning) {
		t.Errorf("warns although the service does not run:\n%s", term.text())
	}
}
