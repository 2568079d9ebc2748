package backends

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestFailover: if the backends in the client's region refuse connections or do not
// answer, every client gets the backend in the next region.
func TestFailover(t *testing.T) {
	needs.Declare(t, needs.Time)
	const clients = 40
	live := harness.StartBackend(t, "live", "eu")
	for name, dead := range map[string]func(testing.TB) netip.AddrPort{"refuses": harness.RefusingAddr, "gives no answer": harness.BlackholeAddr} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			// The timeout also holds for the live backend, which gets all clients at once.
			p := harness.StartPOP(t, []harness.Row{harness.BackendRow("dead-1", "sa", dead(t)), harness.BackendRow("dead-2", "sa", dead(t)), live.Row()},
				append(harness.TrustProxyHeaders, "EDGEPROXY_REGION=us", "EDGEPROXY_CONNECT_TIMEOUT_MS=4000", harness.NoHealthChecks)...)
			var all sync.WaitGroup
			for i := range clients {
				all.Go(func() {
					from := netip.AddrFrom4([4]byte{200, 160, 2, byte(i + 1)}).String()
					v, err := p.DialBackend(from)
					if err != nil {
						t.Errorf("client %d noticed: %v", i, err)
						return
					}
					defer v.Close()
					if err := v.Echo("hello"); err != nil || v.Backend != "live" {
						t.Errorf("client %d at %s: %v", i, v.Backend, err)
					}
				})
			}
			all.Wait()
			// Three failures in a row eject one of the two backends, and six the other.
			// Clients that are connecting to it at that time fail there, too.
			failed := p.Metric(t, "edgeproxy_backend_connect_failures_total")
			if failed < 3+6 || failed > 2*clients {
				t.Errorf("%g failed connects, want 9 to %d", failed, 2*clients)
			}
			if n := p.Metric(t, "edgeproxy_backend_ejections_total"); n != 2 {
				t.Errorf("%g backends ejected, want both", n)
			}
			p.ExpectLog(t, `"level":"warn"`, "cannot connect to backend", `"backend":"dead-`)

			// The client is bound to the live backend, so it does not try the dead ones again.
			began := time.Now()
			if got := p.BackendFor(t, "200.160.2.7"); got != "live" {
				t.Errorf("the second time a client went to %s", got)
			}
			if n := p.Metric(t, "edgeproxy_backend_connect_failures_total"); n != failed {
				t.Errorf("a bound client made it %g failed connects after %s, from %g", n, time.Since(began), failed)
			}
			p.WaitForNoConnections(t)
			for id, b := range p.Backends(t) {
				if b.Connections != 0 {
					t.Errorf("%s still counts %d connections", id, b.Connections)
				}
			}
		})
	}
}

// TestDeadBackendDoesNotKeepItsPlaces: a failed connect does not count towards the hard limit, here 1.
func TestDeadBackendDoesNotKeepItsPlaces(t *testing.T) {
	needs.Declare(t, needs.Time)
	fd := harness.BoundSocket(t)
	r := harness.BackendRow("a", "sa", harness.SocketAddr(t, fd))
	r.Hard = 1
	p := harness.StartPOP(t, []harness.Row{r}, harness.NoAffinity)
	for range 10 {
		if err := harness.CheckClosed(p.Connect(t, nil), harness.WaitTimeout); err != nil {
			t.Fatal(err)
		}
	}
	p.ExpectLog(t, `"end":"connect_failed"`)
	// The backend listens now: the next client gets the only connection.
	if err := syscall.Listen(fd, 8); err != nil {
		t.Fatal(err)
	}
	c := p.Connect(t, nil)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckConnections("a", 1) })
	harness.ResetConn(c)
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckConnections("a", 0) })
}

// TestNoBackendLeft: if no backend can be reached, the client is closed promptly, and the log says why.
func TestNoBackendLeft(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, c := range map[string]struct {
		rows []harness.Row
		word string
	}{
		"empty":       {nil, "no_backend"},
		"unhealthy":   {[]harness.Row{{ID: "a", App: "x", Region: "sa", Addr: harness.RefusingAddr(t), Weight: 1}}, "no_backend"},
		"all refuse":  {[]harness.Row{harness.BackendRow("a", "sa", harness.RefusingAddr(t)), harness.BackendRow("b", "eu", harness.RefusingAddr(t))}, "connect_failed"},
		"all silent":  {[]harness.Row{harness.BackendRow("a", "sa", harness.BlackholeAddr(t))}, "connect_failed"},
		"another app": {[]harness.Row{harness.BackendRow("a", "sa", harness.RefusingAddr(t))}, "no_backend"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			env := []string{"EDGEPROXY_CONNECT_TIMEOUT_MS=200"}
			if name == "another app" {
				env = append(env, "EDGEPROXY_APP=shop")
			}
			p := harness.StartPOP(t, c.rows, env...)
			for _, first := range []string{"", "GET / HTTP/1.0\r\n\r\n"} {
				if err := harness.CheckClosed(p.Connect(t, []byte(first)), harness.WaitTimeout); err != nil {
					t.Error(err)
				}
			}
			p.ExpectLog(t, `"end":"`+c.word+`"`)
			p.ExpectLog(t, `"level":"warn"`, "backend")
			if err := p.CheckReady(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestBackendResetsAtOnce: if a backend accepts a connection and resets it, the POP
// resets the client's connection. If the reset comes before the POP's connect has
// ended, the connect has failed, and the client is closed.
func TestBackendResetsAtOnce(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("a", "sa", harness.StartHandler(t, harness.ResetConn))}, harness.NoAffinity, harness.NoHealthChecks)
	closed := 0
	for range 50 {
		c, err := p.Dial([]byte("hello\n"))
		if err == nil { // otherwise the reset came even sooner
			_, err = harness.ReadAll(c)
			c.Close()
		}
		switch {
		case err == nil:
			closed++
		case !errors.Is(err, syscall.ECONNRESET):
			t.Errorf("the client read %v, want a reset", err)
		}
	}
	p.WaitForNoConnections(t)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		passed, failed := len(p.Log.Lines(`"end":"backend_reset"`)), len(p.Log.Lines(`"end":"connect_failed"`))
		if passed+failed != 50 || closed > failed {
			return fmt.Errorf("%d resets passed on and %d failed connects of 50, but %d clients saw an end", passed, failed, closed)
		}
		return nil
	})
}

// TestSilentBackend: a backend that accepts and never answers keeps its client until
// the idle timeout. Other clients are served.
func TestSilentBackend(t *testing.T) {
	needs.Declare(t, needs.Time)
	gone := make(chan error, 1)
	silent := harness.StartHandler(t, func(c *net.TCPConn) {
		_, err := harness.ReadAll(c)
		gone <- err
	})
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("silent", "sa", silent), harness.StartBackend(t, "live", "eu").Row()},
		append(harness.TrustProxyHeaders, harness.NoAffinity, harness.NoHealthChecks, "EDGEPROXY_REGION=us", "EDGEPROXY_IDLE_TIMEOUT_SECS=4")...)
	began := time.Now()
	c := p.Connect(t, append(harness.ProxyHeader(2, "200.160.2.3"), "hello"...))
	if got := p.BackendFor(t, "193.99.144.80"); got != "live" {
		t.Errorf("meanwhile a German went to %s", got)
	}
	if err := harness.CheckClosed(c, harness.WaitTimeout); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took < 4*time.Second {
		t.Errorf("cut after %s, want 4 s of silence", took)
	}
	if err := <-gone; err != nil {
		t.Errorf("the backend saw %v, want the end", err)
	}
	p.ExpectLog(t, `"end":"idle_timeout"`)
}
