package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
)

// Upgrade runs "edgeproxy pop upgrade", and waits until only the new process accepts clients. That
// process ends with the test.
func (p *POP) Upgrade(t testing.TB) {
	t.Helper()
	old := p.PID
	p.UpgradeWithOverlap(t)
	Eventually(t, WaitTimeout, func() error { return checkNoListener(old) })
}

// UpgradeWithOverlap is Upgrade without the wait, so the old process may still accept clients.
func (p *POP) UpgradeWithOverlap(t testing.TB) {
	t.Helper()
	code, out, stderr := p.Run(t, "pop", "upgrade", "--api", p.APIAddr())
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
	p.pid.Store(int64(pid))
	process, err := os.FindProcess(pid) // on Linux, signals to it cannot reach a later process with this id
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // not started by this process, so it is polled and not waited for
		defer process.Release()
		cputime.Add(t.Name(), cputime.POPs, cpuTimeOf(pid))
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

// cpuTimeOf returns the CPU time that a process has used so far. It returns 0 without /proc, and after the process
// has been waited for.
func cpuTimeOf(pid int) time.Duration {
	const userColumn, systemColumn, tick = 11, 12, 10 * time.Millisecond // the columns count from the end of the name
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, afterName, found := strings.Cut(string(stat), ") ")
	if !found {
		return 0
	}
	columns := strings.Fields(afterName)
	user, _ := strconv.Atoi(columns[userColumn])
	system, _ := strconv.Atoi(columns[systemColumn])
	return time.Duration(user+system) * tick
}

// checkNoListener returns an error if a process has a listening TCP socket. Without /proc it returns nil.
func checkNoListener(pid int) error {
	const addrColumn, stateColumn, inodeColumn, listening = 1, 3, 9, "0A"
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	isOpen := map[string]bool{}
	for _, descriptor := range descriptors {
		target, _ := os.Readlink(descriptor)
		isOpen[target] = true
	}
	for _, table := range []string{"tcp", "tcp6"} {
		sockets, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", pid, table)) // fails if the process has ended
		for line := range strings.Lines(string(sockets)) {
			if f := strings.Fields(line); len(f) > inodeColumn && f[stateColumn] == listening && isOpen["socket:["+f[inodeColumn]+"]"] {
				return fmt.Errorf("process %d still listens at %s (hexadecimal)", pid, f[addrColumn])
			}
		}
	}
	return nil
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
