package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// failsOnce stands in for the go command. Its test fails in the first run and passes in later ones.
const failsOnce = `#!/bin/sh
action=fail
[ -e runs ] && action=pass
echo $action >>runs
echo '{"Action":"'$action'","Package":"p","Test":"TestA"}'
echo '{"Action":"'$action'","Package":"p"}'
`

func TestRepeatWaitsForOtherRuns(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", dir)
	t.Setenv(reportVariable, "")
	err := errors.Join(os.Mkdir(filepath.Dir(knownFile), 0o755), os.WriteFile(knownFile, nil, 0o644),
		os.WriteFile(neverFile, nil, 0o644), os.WriteFile("go", []byte(failsOnce), 0o755))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		otherRun, err := lock(ctx, knownFile, shared)
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- retest(ctx, nil, io.Discard) }()

		time.Sleep(time.Second)
		wantRuns(t, "beside another run", "fail\n")
		otherRun.Close()
		if err := <-done; err != nil {
			t.Error(err)
		}
		wantRuns(t, "after the other run", "fail\npass\n")
	})
}

func wantRuns(t *testing.T, when, want string) {
	t.Helper()
	if got, err := os.ReadFile("runs"); string(got) != want {
		t.Errorf("%s: runs %q (%v), want %q", when, got, err, want)
	}
}
