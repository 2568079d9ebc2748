package clustertests

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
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

// TestOverlayWithoutEndpoint: a POP that has no WireGuard endpoint, as behind NAT, joins a mesh whose
// records go through the overlay, and serves its app to the other POP.
func TestOverlayWithoutEndpoint(t *testing.T) {
	t.Parallel()
	m := harness.PlanMesh(t, 2, "EDGEPROXY_WG=netstack", "EDGEPROXY_SYNC_OVER=overlay")
	front, home := m.POPs[0], m.POPs[1]
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_WG_PORT", strconv.Itoa(freeUDP(t)))
	}
	home.SetEnv("EDGEPROXY_WG_ENDPOINT", "none")
	m.Start(t)
	app := harness.StartBackend(t, "at-home", "us")
	home.MustRun(t, "backend", "add", app.ID(), "--region", "us", "--addr", app.Addr.String())
	harness.Eventually(t, harness.WaitTimeout, func() error { return front.CheckBackend("", app.ID()) })
}

// TestReleasedLinks: a POP of the last release and one of this version each send clients to an app
// behind the other, with early data and with transfers that are larger than a window.
func TestReleasedLinks(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long")
	m := harness.PlanMesh(t, 2, harness.NoHealthChecks)
	old, current := m.POPs[0], m.POPs[1]
	old.Program = harness.BuildCommit(t, "716e1d9")
	m.Start(t)
	echo := harness.StartHandler(t, func(c *net.TCPConn) {
		_, _ = io.Copy(c, c)
		c.Close()
	})
	current.MustRun(t, "service", "add", "web", "--early-data", "--force")
	for _, way := range [][2]*harness.POP{{old, current}, {current, old}} {
		front, back := way[0], way[1]
		current.MustRun(t, "backend", "add", back.Node, "--app", "web", "--region", "us", "--addr", echo.String(), "--pop", back.Node)
		for _, p := range m.POPs {
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckState(back.Node, "up") })
		}
		var clients sync.WaitGroup
		for i := range 20 {
			c, sent := front.Connect(t, nil), strings.Repeat("0123456789abcde", 1<<i)
			_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
			clients.Go(func() {
				_, _ = io.WriteString(c, sent)
				_ = c.CloseWrite()
			})
			clients.Go(func() {
				if got, err := harness.ReadAll(c); got != sent || err != nil {
					t.Errorf("at %s, %d of %d bytes came back, %v", front.Node, len(got), len(sent), err)
				}
			})
		}
		clients.Wait()
		if n := back.Metric(t, "edgeproxy_tunnel_connections_total", `direction="in"`); n != 20 {
			t.Errorf("%s served %v of 20 clients for %s", back.Node, n, front.Node)
		}
		current.MustRun(t, "backend", "remove", back.Node)
		harness.WaitForResult(t, "SELECT count(*) FROM backends WHERE NOT deleted", "0", m.POPs...)
	}
}
