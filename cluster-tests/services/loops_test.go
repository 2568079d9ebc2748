package services

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// TestLoopsAreCut: a backend whose address is the listener of a POP gets no clients and
// is reported as a problem. If no other backend is left, clients are refused at once.
func TestLoopsAreCut(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Stopwatch)
	m := harness.NewMesh(t, 2, endlessBackendWait)
	real := harness.StartBackend(t, "real", "sa")
	rows := []harness.Row{real.Row()}
	for _, p := range m.POPs {
		rows = append(rows, harness.BackendRow("pop-"+p.Node, "sa", netip.MustParseAddrPort(p.Listen)))
	}
	m.POPs[0].SQL(t, harness.InsertSQL(rows...))
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error {
			if states := p.BackendStates(t); len(states) != 1 || states["real"] != "up" {
				return fmt.Errorf("%s has %v, want only the real one", p.Node, states)
			}
			return nil
		})
		problems := p.Status(t).Problems
		if len(problems) != 2 || slices.ContainsFunc(problems, func(q mesh.Problem) bool {
			return q.Table != "backends" || q.Field != "wg_ip" || !strings.Contains(q.Message, "a POP does not relay to a POP") || !strings.Contains(q.Message, strings.TrimPrefix(q.ID, "pop-"))
		}) {
			t.Errorf("problems of %s: %v", p.Node, problems)
		}
		for range 20 {
			if got := p.BackendFor(t, ""); got != "real" {
				t.Fatalf("a client got %q", got)
			}
		}
	}
	m.POPs[1].SQL(t, "DELETE FROM backends WHERE id = 'real'")
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error {
			if n := len(p.BackendStates(t)); n != 0 {
				return fmt.Errorf("%d backends are left", n)
			}
			return nil
		})
		before := p.Metric(t, "edgeproxy_connections_accepted_total")
		began := time.Now()
		if v, err := p.DialBackend(""); err == nil {
			t.Errorf("a client got %q where there is none", v.Backend)
			v.Close()
		} else if !isRefusal(err) {
			t.Errorf("a client was not refused: %v", err)
		}
		expectWithin(t, 2*time.Second, began, "refusing a client")
		if n := p.Metric(t, "edgeproxy_connections_accepted_total") - before; n > 1 {
			t.Errorf("one client made %v connections", n)
		}
	}
}

// TestAllowedLoopsEnd: POPs can be each other's backends if an operator allows it. The
// connection of a client then passes two POPs at most, and never loops.
func TestAllowedLoopsEnd(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time, needs.Hosts)
	m := harness.NewMesh(t, 2, harness.AllowLoopback, endlessBackendWait, harness.LongConnectTimeout, harness.NoHealthChecks) // checks are connections, too
	var rows []harness.Row
	for i, p := range m.POPs {
		r := harness.BackendRow(fmt.Sprintf("pop-%d", i), "sa", netip.MustParseAddrPort(p.Listen))
		rows = append(rows, r)
	}
	m.POPs[0].SQL(t, harness.InsertSQL(rows...))
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "pop-0", "up")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "pop-1", "up")
	// from connects to the first POP from a local address, and returns the first line
	// that it receives.
	from := func(host string) (string, error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
		c, err := d.Dial("tcp", m.POPs[0].Listen)
		if err != nil {
			return "", err
		}
		defer c.Close()
		if err := c.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
			return "", err
		}
		return bufio.NewReader(c).ReadString('\n')
	}
	began := time.Now()
	for range 20 {
		if line, err := from("127.0.0.77"); err == nil || !isRefusal(err) {
			t.Fatalf("without a backend a client got %q, %v; want it refused", line, err)
		}
	}
	expectWithin(t, 5*time.Second, began, "refusing 20 clients")
	for _, p := range m.POPs {
		p.WaitForNoConnections(t)
	}
	const picks = "edgeproxy_backend_picks_total" // accepted connections would include the probes of backends that hang up
	if n := m.POPs[0].Metric(t, picks) + m.POPs[1].Metric(t, picks); n != 20 {
		t.Errorf("20 clients were passed on to a POP %v times, want once each", n)
	}
	// If there is a real backend, even far away, clients reach it, directly or through
	// the other POP.
	m.POPs[1].SQL(t, harness.InsertSQL(harness.StartBackend(t, "real", "ap").Row()))
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "real", "up")
	for range 5 {
		if line, err := from("127.0.0.77"); err != nil || !strings.Contains(line, "real") {
			t.Errorf("a client got %q, %v", line, err)
		}
	}
	e := m.POPs[0].Explain(t, "127.0.0.1")
	for _, c := range e.Candidates {
		if loops := strings.HasPrefix(c.ID, "pop-"); loops != (c.Excluded == "loop") || e.Chosen != "real" {
			t.Errorf("for a POP: %+v", e)
		}
	}
}

// TestPossibleLoop: a backend that forwards its connections back to the POP can take no
// more than a tenth of the connections that the POP allows, and other apps are still
// served.
func TestPossibleLoop(t *testing.T) {
	needs.Declare(t, needs.Time)
	forwarder := harness.ListenAt(t, "127.0.0.1")
	defer forwarder.Close()
	db := harness.StartBackend(t, "db-1", "sa").Row().WithApp("db")
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("forwarder", "sa", netip.MustParseAddrPort(forwarder.Addr().String())), db}, "EDGEPROXY_MAX_CONNECTIONS=1000", harness.NoHealthChecks)
	go func() {
		for {
			back, err := forwarder.Accept()
			if err != nil {
				return
			}
			go func() {
				defer back.Close()
				if to, err := net.Dial("tcp", p.Listen); err == nil {
					defer to.Close()
					go func() { _, _ = io.Copy(to, back); to.Close() }()
					_, _ = io.Copy(back, to)
				}
			}()
		}
	}()
	addr := harness.FreeAddress(t)
	p.SQL(t, harness.InsertServiceSQL("db", map[string]string{"listen": addr}))
	harness.WaitForListener(t, addr)

	if err := harness.CheckClosed(p.Connect(t, nil), harness.WaitTimeout); err != nil {
		t.Error(err)
	}
	if n := p.Metric(t, "edgeproxy_connections_accepted_total"); n < 100 || n > 110 {
		t.Errorf("one client made %v connections, want a tenth of 1,000", n)
	}
	harness.ClientsOf(addr).ConnectToBackend(t, "").CheckAlive(t)
	p.ExpectLog(t, "possible loop", `"backend":"forwarder"`, "127.0.0.1", "allow_backends")
	if _, out, _ := p.Run(t, "explain", "8.8.8.8"); !strings.Contains(out, "possible loop") {
		t.Errorf("explain does not name the loop: %s", out)
	}
}
