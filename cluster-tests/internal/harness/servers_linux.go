package harness

import (
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// StartServer starts a program, stops it with SIGTERM when the test ends, and returns its output.
func StartServer(t testing.TB, cmd *exec.Cmd) *LogBuffer {
	t.Helper()
	log := &LogBuffer{}
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1) // holds the result until the cleanup reads it
	go func() { ended <- cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended:
		case <-time.After(WaitTimeout):
			_ = cmd.Process.Kill()
			<-ended
		}
		if t.Failed() {
			t.Logf("%s: %s", cmd.Path, log)
		}
	})
	return log
}
