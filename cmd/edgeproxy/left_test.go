package main

import (
	"bytes"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
)

func TestServeAndCheckKnowThatThePOPHasLeft(t *testing.T) {
	defer signal.Reset(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP) // serve catches signals until the process ends
	db := t.TempDir() + "/routing.db"
	if err := os.WriteFile(db+".left", []byte("an earlier boot"), 0o600); err != nil {
		t.Fatal(err)
	}
	for command, want := range map[string]int{"serve": 4, "check": 2} {
		var out bytes.Buffer
		args := []string{command, "--db", db, "--region", "eu", "--listen", "127.0.0.1:0", "--api", "127.0.0.1:0"}
		if code := run(args, nil, &out, &out, nil); code != want || !strings.Contains(out.String(), db+".left") {
			t.Errorf("%s exits with %d: %s", command, code, &out)
		}
	}
}
