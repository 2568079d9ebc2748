package process

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSystemd: for a service with Type=notify and WatchdogSec, the POP reports
// that it is ready, that its loops still run, and that it stops, as in
// sd_notify(3). After an upgrade systemd gets the id of the new main process, and then
// the reports of that process. The old process does not report that the service stops.
func TestSystemd(t *testing.T) {
	needs.Declare(t, needs.Time)
	path, hears := harness.NotifySocket(t)
	p := harness.StartPOP(t, nil, "NOTIFY_SOCKET="+path)
	hears("READY=1")
	hears("WATCHDOG=1")
	hears("WATCHDOG=1")
	p.Upgrade(t)
	hears(fmt.Sprintf("MAINPID=%d", p.PID), "STOPPING=1")
	hears("WATCHDOG=1", "STOPPING=1")
	if err := syscall.Kill(p.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	hears("STOPPING=1")
}
