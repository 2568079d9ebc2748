package harness

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Upgrade runs "edgeproxy upgrade". Afterwards another process serves, which
// ends with the test.
func (p *POP) Upgrade(t testing.TB) {
	t.Helper()
	code, out, stderr := p.Run(t, "upgrade", "--api", p.APIAddr())
	if code != 0 {
		t.Fatalf("upgrade ended with %d: %s%s", code, out, stderr)
	}
	p.FollowUpgrade(t)
}

// FollowUpgrade updates p to the process that serves after an upgrade, and ends the
// test if that is still the old one.
func (p *POP) FollowUpgrade(t testing.TB) {
	t.Helper()
	old := p.PID
	st := p.Status(t)
	if st.PID == old || st.PID == 0 {
		t.Fatalf("process %d serves, which did before", st.PID)
	}
	if err := p.findAddressesOf(st.PID); err != nil {
		t.Error(err)
	}
	pid := st.PID
	process, err := os.FindProcess(pid) // on Linux, signals to it cannot reach a later process with this id
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // not started by this process, so it is polled and not waited for
		defer process.Release()
		if process.Signal(syscall.SIGTERM) != nil {
			return // it has ended
		}
		for end := time.Now().Add(SecondSignalDelay); IsRunning(pid) && time.Now().Before(end); <-time.After(10 * time.Millisecond) {
		}
		_ = process.Signal(syscall.SIGTERM)
		Eventually(t, WaitTimeout, func() error {
			if IsRunning(pid) {
				return fmt.Errorf("process %d does not end", pid)
			}
			return nil
		})
	})
}

// IsRunning reports whether there is such a process. Zombies do not count: in a
// container without an init they stay.
func IsRunning(pid int) bool {
	if syscall.Kill(pid, 0) != nil {
		return false
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err != nil || !strings.Contains(string(stat), ") Z ")
}

// Reload sends SIGHUP and waits until the log has another line with all the words.
func (p *POP) Reload(t testing.TB, words ...string) {
	t.Helper()
	before := len(p.Log.Lines(words...))
	p.Signal(t, syscall.SIGHUP)
	Eventually(t, WaitTimeout, func() error {
		if len(p.Log.Lines(words...)) <= before {
			return fmt.Errorf("no new line with all of %q", words)
		}
		return nil
	})
}
