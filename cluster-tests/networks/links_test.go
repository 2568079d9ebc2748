//go:build slow

package networks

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
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestEarlyDataReachesOneBackend: the link is open before the first client. A request that was sent
// early goes on to the next backend if the other POP refuses it, but not if that POP falls silent.
func TestEarlyDataReachesOneBackend(t *testing.T) {
	needs.Declare(t, needs.Quiet) // a request must come before the link counts as silent, after 1 s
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
		harness.Eventually(t, harness.WaitTimeout, func() error {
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
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_WG=netstack", "EDGEPROXY_SYNC_OVER=overlay")
	front, home := m.POPs[0], m.POPs[1]
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_WG_PORT", strconv.Itoa(harness.FreeUDP(t)))
	}
	home.SetEnv("EDGEPROXY_WG_ENDPOINT", "none")
	m.Start(t)
	app := harness.StartBackend(t, "at-home", "us")
	home.MustRun(t, "backend", "add", app.ID(), "--region", "us", "--addr", app.Addr.String())
	harness.Eventually(t, harness.WaitTimeout, func() error { return front.CheckBackend("", app.ID()) })
}

// TestLinksWithTheLastRelease: a POP of the last release and one of this version each send clients to an app
// behind the other, with early data and with transfers that are larger than a window.
func TestLinksWithTheLastRelease(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, harness.NoHealthChecks, harness.LongConnectTimeout)
	old, current := m.POPs[0], m.POPs[1]
	old.Program = harness.BuildLastRelease(t)
	m.Start(t)
	echo := harness.StartHandler(t, func(c *net.TCPConn) {
		_, _ = io.Copy(c, c)
		c.Close()
	})
	current.MustRun(t, "service", "add", "web", "--early-data")
	for _, way := range [][2]*harness.POP{{old, current}, {current, old}} {
		front, back := way[0], way[1]
		current.MustRun(t, "backend", "add", back.Node, "--app", "web", "--region", "us", "--addr", echo.String(), "--pop", back.Node)
		for _, p := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckState(back.Node, "up") })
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

// TestDrainResetsBehindPOP: a backend gets a reset if the drain of its POP cuts the client of another POP.
func TestDrainResetsBehindPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks, "EDGEPROXY_DRAIN_SECS=0.2", harness.LongConnectTimeout)
	ended := make(chan error, 1)
	addr := harness.StartHandler(t, func(c *net.TCPConn) {
		_, _ = io.WriteString(c, "x")
		_, err := io.Copy(io.Discard, c)
		ended <- err
	})
	m.POPs[1].MustRun(t, "backend", "add", "store", "--app", "store", "--region", "us", "--addr", addr.String())
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "store", "up")
	client := m.POPs[0].Connect(t, []byte("half of an upload"))
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	m.POPs[1].Stop(t)
	_, err := io.Copy(io.Discard, client)
	if backendErr := <-ended; !errors.Is(err, syscall.ECONNRESET) || !errors.Is(backendErr, syscall.ECONNRESET) {
		t.Errorf("the client gets %v, the backend %v; want resets", err, backendErr)
	}
}

// TestNoPathToSilentPOP: explain shows no path to a POP that has fallen silent.
func TestNoPathToSilentPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	b.MustRun(t, "backend", "add", "store", "--app", "store", "--region", "us", "--addr", harness.StartBackend(t, "store", "us").Addr.String())
	showsPath := func(want bool) func() error {
		return func() error {
			if _, out, _ := a.Run(t, "explain", "192.0.2.9"); strings.Contains(out, "Path to POP") != want {
				return errors.New(out)
			}
			return nil
		}
	}
	a.WaitFor(t, func() error { return a.CheckPOPState(b, "ready") }) // before its first report, b is listed as silent too
	harness.Eventually(t, harness.WaitTimeout, showsPath(true))
	b.Signal(t, syscall.SIGSTOP)
	defer b.Signal(t, syscall.SIGCONT)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if out := a.MustRun(t, "pop", "list"); !strings.Contains(out, "silent") {
			return errors.New(out)
		}
		return nil
	})
	if err := showsPath(false)(); err != nil {
		t.Error(err)
	}
}
