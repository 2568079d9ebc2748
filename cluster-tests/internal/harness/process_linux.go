package harness

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
	"golang.org/x/sys/unix"
)

// adoptOrphans makes this process the parent of descendants whose own parent has
// ended, such as the processes that an upgrade started. Only a parent can wait for
// a process and get its exit status.
func adoptOrphans() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// upgradeAndFollow upgrades the POP and waits until the old process has drained and ended.
// From then on, the methods of p act on the new process.
func (p *POP) upgradeAndFollow(t testing.TB) error {
	Eventually(t, WaitTimeout, func() error {
		if p.CheckNotReady("starting") == nil {
			return errors.New("the POP is starting, and would refuse an upgrade")
		}
		return nil
	})
	p.Upgrade(t)
	return p.AdoptNewProcess(t)
}

// AdoptNewProcess waits until the process from before an upgrade has drained and ended. From
// then on, Stop, Kill and Signal act on the new process.
func (p *POP) AdoptNewProcess(t testing.TB) error {
	old := p.Cmd.Process.Pid
	err := WaitFor(WaitTimeout, func() error {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID))
		if err != nil {
			return err
		}
		// The new process gets us as its parent when the old one has ended. The
		// old one's own state does not show that: its first thread may have ended
		// long before the last one.
		_, rest, _ := strings.Cut(string(stat), ") ")
		if state := strings.Fields(rest); len(state) < 2 || state[1] != strconv.Itoa(os.Getpid()) {
			return fmt.Errorf("process %d does not end after an upgrade", old)
		}
		return nil
	})
	if err != nil {
		return err
	}
	process, err := os.FindProcess(p.PID)
	if err != nil {
		return err
	}
	cmd, ended := &exec.Cmd{Process: process}, make(chan struct{})
	p.Cmd, p.Ended = cmd, ended
	go func() {
		defer close(ended)
		cmd.ProcessState, _ = process.Wait()
		cputime.Count(t.Name(), cputime.POPs, cmd.ProcessState)
	}()
	t.Cleanup(func() { endProcess(t, cmd, ended) })
	return nil
}

// Descriptors returns the number of file descriptors that the process has open.
func (p *POP) Descriptors(t testing.TB) int {
	t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.PID))
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

// GoroutineProfile returns the stacks of the POP's goroutines as text. It needs an API token.
func (p *POP) GoroutineProfile(t testing.TB) string {
	t.Helper()
	return p.MustRequest(t, "GET", "/debug/pprof/goroutine?debug=1", "").Body
}

// Goroutines returns the number of the POP's goroutines. It needs an API token.
func (p *POP) Goroutines(t testing.TB) (n int) {
	t.Helper()
	profile := p.GoroutineProfile(t)
	if _, err := fmt.Sscanf(profile, "goroutine profile: total %d", &n); err != nil {
		t.Fatalf("number of goroutines in %.100q: %v", profile, err)
	}
	return n
}

// ResidentMemory returns the resident memory of the process in bytes.
func (p *POP) ResidentMemory(t testing.TB) int {
	t.Helper()
	body, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(p.PID), "status"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(body)) {
		if rest, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			kb, err := strconv.Atoi(strings.Fields(rest)[0])
			if err != nil {
				t.Fatal(err)
			}
			return kb << 10
		}
	}
	t.Fatal("no VmRSS")
	return 0
}

// NotifySocket listens in the place of systemd. hears waits for a message, and
// ends the test if one of never comes first.
func NotifySocket(t *testing.T) (path string, hears func(want string, never ...string)) {
	path = filepath.Join(t.TempDir(), "notify")
	ln, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	messages := make(chan string, 10_000) // the kernel keeps only ten, and then blocks the POP
	go func() {
		buf := make([]byte, 4096)
		for n, err := ln.Read(buf); err == nil; n, err = ln.Read(buf) {
			messages <- strings.TrimSpace(string(buf[:n]))
		}
	}()
	return path, func(want string, never ...string) {
		t.Helper()
		for got, timeout := "", time.After(WaitTimeout); got != want; {
			if slices.Contains(never, got) {
				t.Fatalf("%q before %s", got, want)
			}
			select {
			case got = <-messages:
			case <-timeout:
				t.Fatalf("the last message is %q, want %s", got, want)
			}
		}
	}
}
