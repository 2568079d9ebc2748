package clustertests

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestSystemd: for a service with Type=notify and WatchdogSec, the POP reports
// that it is ready, that its loops still run, and that it stops, as in
// sd_notify(3).
func TestSystemd(t *testing.T) {
	t.Parallel()
	path, hears := notifySocket(t)
	p := harness.StartPOP(t, nil, "NOTIFY_SOCKET="+path)
	hears("READY=1")
	hears("WATCHDOG=1")
	hears("WATCHDOG=1")
	p.Stop(t)
	hears("STOPPING=1")
}

// TestSystemdUpgrade: after an upgrade systemd gets the id of the new main
// process, and then the reports of that process. The old process does not
// report that the service stops.
func TestSystemdUpgrade(t *testing.T) {
	t.Parallel()
	path, hears := notifySocket(t)
	p := harness.StartPOP(t, nil, "NOTIFY_SOCKET="+path)
	hears("READY=1")
	p.Upgrade(t)
	hears(fmt.Sprintf("MAINPID=%d", p.PID), "STOPPING=1")
	hears("WATCHDOG=1", "STOPPING=1")
	if err := syscall.Kill(p.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	hears("STOPPING=1")
}

// notifySocket listens in the place of systemd. hears waits for a message, and
// ends the test if one of never comes first.
func notifySocket(t *testing.T) (path string, hears func(want string, never ...string)) {
	path = filepath.Join(t.TempDir(), "notify")
	ln, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return path, func(want string, never ...string) {
		t.Helper()
		_ = ln.SetReadDeadline(time.Now().Add(harness.WaitTimeout))
		buf := make([]byte, 4096)
		for got := ""; ; {
			n, err := ln.Read(buf)
			if err != nil {
				t.Fatalf("%q, and then %v; want %s", got, err, want)
			}
			if got = string(buf[:n]); strings.TrimSpace(got) == want {
				return
			}
			if slices.Contains(never, strings.TrimSpace(got)) {
				t.Fatalf("%q before %s", got, want)
			}
		}
	}
}
