package backends

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// longBackendWait lets clients wait for the verdict of a check on a busy machine.
const longBackendWait = "EDGEPROXY_BACKEND_WAIT_SECS=30"

// roleCheck is a health check on a port of its own whose answer a test sets, like Patroni's /primary.
type roleCheck struct {
	passes atomic.Bool
	flag   string // for "backend add"
}

func serveRoleCheck(t *testing.T, ln net.Listener, passes bool, interval string) *roleCheck {
	c := &roleCheck{flag: fmt.Sprintf("--health-check=http port=%d interval=%s timeout=30s fall=1", harness.AddrOf(ln).Port(), interval)}
	c.passes.Store(passes)
	server := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !c.passes.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}}
	server.Start()
	t.Cleanup(server.Close)
	return c
}

// addWithRole adds a backend with a roleCheck.
func addWithRole(t *testing.T, p *harness.POP, id, app, addr string, passes bool, interval string, flags ...string) *roleCheck {
	c := serveRoleCheck(t, harness.ListenAt(t, netip.MustParseAddrPort(addr).Addr().String()), passes, interval)
	p.MustRun(t, append([]string{"backend", "add", id, "--app", app, "--region", "sa", "--addr", addr, c.flag}, flags...)...)
	return c
}

func expectCut(t *testing.T, c net.Conn, within time.Duration) {
	t.Helper()
	if err := harness.CheckClosed(c, within); err != nil {
		t.Fatal(err)
	}
}

func TestPrimaryOnly(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_BACKEND_WAIT_SECS=0")
	p.Start(t)
	p.MustRun(t, "service", "add", "db", "--checks", "primary")
	first := addWithRole(t, p, "db-1", "db", harness.StartBackend(t, "db-1", "sa").Addr.String(), true, "200ms", "--wait", "30s")
	second := addWithRole(t, p, "db-2", "db", harness.StartBackend(t, "db-2", "sa").Addr.String(), false, "200ms")
	session := p.ConnectToBackend(t, "")
	p.WaitFor(t, func() error { return p.CheckState("db-2", "down") })
	if st := p.Status(t); session.Backend != "db-1" || len(st.Warnings) > 0 {
		t.Errorf("with one replica a client gets %s, and status warns: %v", session.Backend, st.Warnings)
	}

	p.MustRun(t, "service", "add", "read", "--checks", "strict", "--private")
	addWithRole(t, p, "read-1", "read", p.Backends(t)["db-1"].Addr, false, "200ms")
	p.WaitFor(t, func() error { return p.CheckState("read-1", "down") })
	harness.WaitForWarning(t, p, false, "read-1") // it is the primary

	second.passes.Store(true)
	harness.WaitForWarning(t, p, true, "db-1, db-2", "primary")
	if c, err := p.DialBackend(""); err == nil {
		t.Errorf("with two primaries a client gets %s", c.Backend)
	}
	session.CheckAlive(t)

	first.passes.Store(false)
	expectCut(t, session, harness.WaitTimeout)
	if got := p.BackendFor(t, ""); got != "db-2" {
		t.Errorf("after the switchover a client gets %s", got)
	}
}

// TestPolicyThroughUpgrade: an upgrade ends no session and holds no client back, also if only one POP reaches the
// primary. The old processes end their sessions at a failover, and clients wait for the new primary.
func TestPolicyThroughUpgrade(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		pops := harness.NewMesh(t, 2, relay, longBackendWait).POPs
		pops[0].MustRun(t, "service", "add", "db", "--checks", "primary")
		first := addWithRole(t, pops[0], "db-1", "db", harness.StartBackend(t, "db-1", "sa").Addr.String(), true, "200ms", "--wait", "30s")
		second := addWithRole(t, pops[1], "db-2", "db", harness.StartBackend(t, "db-2", "sa").Addr.String(), false, "1h")
		var sessions []*harness.ClientConn
		for _, p := range slices.Concat(pops, pops) {
			sessions = append(sessions, p.ConnectToBackend(t, ""))
			p.Upgrade(t)
		}
		for _, s := range sessions {
			s.CheckAlive(t)
		}

		harness.WaitForStateOnAll(t, harness.WaitTimeout, pops, "db-1", "up")
		first.passes.Store(false)
		harness.WaitForStateOnAll(t, harness.WaitTimeout, pops, "db-1", "down")
		verdict := time.Now()
		for _, s := range sessions {
			expectCut(t, s, harness.TimeLimit(t, time.Second)-time.Since(verdict))
		}
		t.Logf("the sessions of four old processes ended %v after the verdict", time.Since(verdict))

		waiting := pops[0].Connect(t, nil)
		second.passes.Store(true)
		_ = waiting.SetReadDeadline(time.Now().Add(harness.TimeLimit(t, 5*time.Second))) // far less than the interval of the check
		greeting := make([]byte, 100)
		if _, err := waiting.Read(greeting); !strings.Contains(string(greeting), "db-2") {
			t.Errorf("a client that came during the failover got %q, %v", greeting, err)
		}
	})
}

// TestPolicyFallback kills more backends than a client has attempts.
func TestPolicyFallback(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p := harness.NewPOP(t, relay)
		p.Start(t)
		p.MustRun(t, "service", "add", "web", "--fallback", "sorry", "--end-connections", "fallback", "--health-check", "tcp interval=1s")
		harness.WaitForAdvice(t, p, true, "app sorry has no backends")
		p.MustRun(t, "backend", "add", "sorry", "--app", "sorry", "--region", "sa", "--addr", harness.StartBackend(t, "sorry", "sa").Addr.String())
		var backends []*harness.StoppableBackend
		for i := range 5 {
			backends = append(backends, harness.NewStoppableBackend(t))
			p.MustRun(t, "backend", "add", fmt.Sprint("web-", i), "--app", "web", "--region", "us", "--hard", "1", "--addr", backends[i].Addr.String(), "--wait", "30s")
			p.WaitFor(t, func() error { return p.CheckVerdicts(fmt.Sprint("web-", i), true, 1) })
		}
		open, refused := p.HoldConnections(t, 8)
		if refused != 3 || slices.ContainsFunc(open, func(c *harness.ClientConn) bool { return c.Backend == "sorry" }) {
			t.Errorf("%d of 8 clients were refused by five full backends, or one reached the fallback", refused)
		}
		harness.CloseAll(open)
		p.WaitForNoConnections(t)

		for _, b := range backends {
			b.Stop()
		}
		for range 50 {
			if err := p.CheckBackend("", "sorry"); err != nil {
				t.Fatal(err)
			}
		}
		for i := range backends {
			p.WaitFor(t, func() error { return p.CheckState(fmt.Sprint("web-", i), "down") })
		}
		harness.WaitForWarning(t, p, true, "fallback sorry")
		session := p.ConnectToBackend(t, "")
		session.CheckAlive(t)
		backends[0].Restart(t)
		expectCut(t, session, harness.WaitTimeout)
		if got := p.BackendFor(t, ""); got == "sorry" {
			t.Error("the fallback still gets clients")
		}
	})
}

// TestPolicyOfHTTPService: requests on one kept connection follow --to, --fallback, undo and --checks.
func TestPolicyOfHTTPService(t *testing.T) {
	needs.Declare(t, needs.Time)
	listen := harness.FreeAddress(t)
	p := harness.NewPOP(t, longBackendWait)
	p.Start(t)
	browser := harness.NewVisitor(t, listen, false)
	expect := func(words ...string) {
		t.Helper()
		p.WaitFor(t, func() error { return browser.Check("http://example.com/", "form", words...) })
	}
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", listen, "--to", "web=100,next=0", "--fallback", "sorry")
	checks := map[string]*roleCheck{}
	for _, app := range []string{"web", "next", "sorry"} {
		checks[app] = addWithRole(t, p, app+"-1", app, harness.StartWebApp(t, app+"-1", nil), true, "200ms")
	}
	for app := range checks {
		p.WaitFor(t, func() error { return p.CheckVerdicts(app+"-1", true, 1) })
	}
	expect("200", "web-1")
	if text, _ := harness.ReadAll(p.Connect(t, nil)); text != "" {
		t.Errorf("the default listener answers %q", text)
	}
	p.MustRun(t, "service", "set", "web", "--to", "web=0.01,next=99.99")
	browser.Expect(t, "http://example.com/", "", "200", "next-1")
	if out := p.MustRun(t, "explain", "85.214.0.1"); !strings.Contains(out, "among the 99.99 % of web that go to next") {
		t.Errorf("explain: %s", out)
	}
	p.WaitFor(t, func() error {
		if c := p.LatestChange(t); !strings.Contains(fmt.Sprint(c), "99.99") {
			return fmt.Errorf("the latest change is %v", c)
		}
		return nil
	})
	p.MustRun(t, "undo", p.LatestChange(t).Change, "--yes")
	browser.Expect(t, "http://example.com/", "", "200", "web-1")
	p.MustRun(t, "service", "set", "web", "--to", "next")
	if _, _, stderr := p.Run(t, "backend", "drain", "web-1"); stderr != "" {
		t.Errorf("draining a version that gets no clients: %s", stderr)
	}
	p.MustRun(t, "backend", "enable", "web-1")
	p.MustRun(t, "service", "set", "web", "--to", "web=100,next=0")
	checks["web"].passes.Store(false)
	expect("200", "next-1")
	checks["next"].passes.Store(false)
	expect("200", "sorry-1")

	p.MustRun(t, "service", "set", "web", "--to", "", "--fallback", "", "--checks", "primary")
	answered := make(chan error)
	go func() { answered <- browser.Check("http://example.com/", "form", "200", "web-1") }()
	checks["web"].passes.Store(true)
	if err := <-answered; err != nil {
		t.Errorf("a request during a failover: %v", err)
	}
}

func TestPolicyWait(t *testing.T) {
	needs.Declare(t, needs.Time)
	pops := harness.NewMesh(t, 3).POPs
	check := addWithRole(t, pops[0], "web-1", "web", harness.StartBackend(t, "web-1", "sa").Addr.String(), true, "1h", "--wait", "30s")
	pops[0].MustRun(t, "backend", "add", "db-1", "--app", "db", "--region", "sa", "--addr", harness.RefusingAddr(t).String(), "--disabled")
	session := pops[2].ConnectToBackend(t, "")
	expectExit := func(want int, command string, words ...string) {
		t.Helper()
		code, out, stderr := pops[1].Run(t, strings.Fields("backend "+command)...)
		t.Logf("$ backend %s\n%s%s", command, out, stderr)
		if code != want || !harness.ContainsAll(out+stderr, words) {
			t.Fatalf("exit code %d, want %d and %q", code, want, words)
		}
	}
	expectExit(1, "drain web-1 --wait 8s", "not drained after 8s", pops[2].Node+" (connections: 1)")
	pops[2].Upgrade(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { return pops[2].CheckConnections("web-1", 1) })
	expectExit(1, "drain web-1 --wait 8s", pops[2].Node+" (connections: 1)")
	session.Close()
	expectExit(0, "drain web-1 --wait 30s", "web-1 is drained at every POP")

	check.passes.Store(false) // the verdict stays up for an hour
	expectExit(1, "enable web-1 --wait 8s", "not ready for clients after 8s", "status 503", "nothing was changed")
	if state := pops[0].Backends(t)["web-1"].State; state != "draining" {
		t.Errorf("after its time limit, enable has left a failing backend %s", state)
	}
	check.passes.Store(true)
	expectExit(0, "enable web-1 --wait 30s", "web-1 is up at every POP")
	expectExit(1, "enable nothing --wait 30s", "nothing")
	expectExit(2, "drain web-1 --wait 0s", "out of range")
	expectExit(2, "add web-2 --region sa --addr 127.0.0.1:1 --disabled --wait 5s", "--disabled")
	if out := pops[1].MustRun(t, "backend", "list", "--app", "web"); !strings.Contains(out, "web-1") || strings.Contains(out, "db-1") {
		t.Errorf("backend list --app web:\n%s", out)
	}

	if err := pops[2].AdoptNewProcess(t); err != nil {
		t.Fatal(err)
	}
	pops[2].Kill(t)
	expectExit(0, "drain web-1 --wait 50s", "POP "+pops[2].Node+" cannot confirm it")
}
