package clustertests

import (
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestEarlyDataReachesOneBackend: the link is open before the first client. A request that was sent
// early goes on to the next backend if the other POP refuses it, but not if that POP falls silent.
func TestEarlyDataReachesOneBackend(t *testing.T) {
	t.Parallel()
	m := harness.NewMesh(t, 2, harness.NoHealthChecks, harness.NoAffinity, "EDGEPROXY_LOG_LEVEL=debug", "EDGEPROXY_CONNECT_TIMEOUT_MS=1000")
	sa, us := m.POPs[0], m.POPs[1]
	app := func(name string) string {
		return harness.StartHandler(t, func(c *net.TCPConn) {
			request, _ := io.ReadAll(c)
			fmt.Fprintf(c, "%s got %s", name, request)
			c.Close()
		}).String()
	}
	ask := func() (string, error) {
		c := sa.Connect(t, []byte("POST"))
		defer c.Close()
		_ = c.CloseWrite()
		_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
		return harness.ReadAll(c)
	}
	waitFor := func(want string) {
		t.Helper()
		harness.Eventually(t, harness.ConvergeTimeout, func() error {
			if got, err := ask(); got != want {
				return fmt.Errorf("%q, %v; want %q", got, err, want)
			}
			return nil
		})
	}

	// Clients of sa prefer its region, in which the backends behind us are.
	us.MustRun(t, "service", "add", "web", "--early-data")
	us.MustRun(t, "backend", "add", "gone", "--app", "web", "--region", "sa", "--addr", harness.RefusingAddr(t).String())
	sa.ExpectLog(t, "link opened")
	sa.MustRun(t, "backend", "add", "spare", "--app", "web", "--region", "us", "--addr", app("spare"))
	waitFor("spare got POST")
	us.MustRun(t, "backend", "add", "first", "--app", "web", "--region", "sa", "--addr", app("first"))
	us.MustRun(t, "backend", "remove", "gone")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, sa, us)
	waitFor("first got POST")

	us.Signal(t, syscall.SIGSTOP)
	defer us.Signal(t, syscall.SIGCONT)
	harness.Eventually(t, harness.WaitTimeout, func() error { // the signal takes a moment
		got, err := ask()
		if got == "spare got POST" {
			t.Fatal("a request that the other POP may have went to a second backend")
		}
		if !errors.Is(err, syscall.ECONNRESET) {
			return fmt.Errorf("%q, %v; want a reset", got, err)
		}
		return nil
	})
	waitFor("spare got POST") // the link is known to be silent, so nothing is sent early
}
