package operator

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// probeResult has the keys of "probe --json" that the tests read.
type probeResult struct{ POP, Backend, Answer, Failed, Error string }

func runProbe(t *testing.T, p *harness.POP, args ...string) (code int, rows []probeResult) {
	t.Helper()
	code, stdout, stderr := p.Run(t, append([]string{"probe", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(stdout), &rows); err != nil {
		t.Fatalf("probe %v: %v: %s%s", args, err, stdout, stderr)
	}
	return code, rows
}

// TestProbeOfServices: the probe names the backend of each kind of service, or the step that fails.
func TestProbeOfServices(t *testing.T) {
	needs.Declare(t, needs.Quiet) // after 1.5 s the probe takes a backend for silent
	p := harness.StartPOP(t, nil, harness.NoHealthChecks, "EDGEPROXY_HTTP_ADDR=off")
	site := func(status int) net.Addr {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(s.Close)
		return s.Listener.Addr()
	}
	greeter, unknownCA := harness.StartBackend(t, "x", "sa").Addr, harness.NewCA(t).StartTLSBackend(t, "x", nil, "localhost")
	const terminate = "--mode tls-terminate --sni localhost --cert self-signed"
	for _, c := range []struct {
		app, options    string
		backend         any
		answer, failure string
	}{
		{"tcp", "", greeter, "byte", ""},
		{"tls", terminate, greeter, "byte", ""},
		{"web", terminate + " --http", site(404), "404", ""},
		{"broken", terminate + " --http", site(500), "500", "answer: the app answers GET / with 500"},
		{"gone", terminate + " --http", harness.RefusingAddr(t), "503", "answer: the POP answers 503"},
		{"dead", "", harness.RefusingAddr(t), "", "answer: the connection was closed"},
		{"untrusted", "--mode tls-passthrough --sni localhost", unknownCA, "", "tls: x509: certificate"},
	} {
		harness.MustRunAt(t, p, "backend add %s-1 --app %[1]s --region sa --addr %s", c.app, c.backend)
		harness.MustRunAt(t, p, "service add %s --listen %s %s", c.app, harness.FreeAddress(t), c.options)
		code, rows := runProbe(t, p, c.app)
		if r := rows[0]; len(rows) != 1 || r.Answer != c.answer || !strings.HasPrefix(r.Failed+": "+r.Error, c.failure) ||
			c.failure == "" && (code != 0 || r.Backend != c.app+"-1") || c.failure != "" && code != 1 {
			t.Errorf("%s: exit code %d, %+v", c.app, code, rows)
		}
	}
	harness.MustRunAt(t, p, "backend add next-1 --app next --region sa --addr %s", greeter)
	harness.MustRunAt(t, p, "service set dead --to next")
	if code, rows := runProbe(t, p, "next"); code != 0 || len(rows) != 1 || rows[0].Backend != "next-1" {
		t.Errorf("with --to: exit code %d, %+v", code, rows)
	}
	if code, _, stderr := p.Run(t, "probe", "typo"); code != 1 || !strings.Contains(stderr, "no listener serves typo") {
		t.Errorf("an unknown app: exit code %d, %s", code, stderr)
	}
}

// TestProbeOfMesh: only the POP that expects a PROXY header gets one, a TCP backend gets no byte, probes raise no
// warning, and a POP that is gone fails the probe unless it is in maintenance.
func TestProbeOfMesh(t *testing.T) {
	needs.Declare(t, needs.Time)
	var received atomic.Int64
	silent := harness.StartHandler(t, func(c *net.TCPConn) { n, _ := io.Copy(io.Discard, c); received.Add(n); c.Close() })
	m := harness.PlanMesh(t, 2, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8")
	p, other := m.POPs[0], m.POPs[1]
	other.SetEnv("EDGEPROXY_LISTEN_ADDR", harness.FreeAddress(t)) // no other test gets it when the POP is gone
	other.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "on")
	other.SetEnv("EDGEPROXY_TRUSTED_PROXIES", "127.0.0.0/8")
	m.Start(t)
	harness.MustRunAt(t, p, "backend add db-1 --app db --region sa --addr %s", silent)
	harness.Eventually(t, harness.WaitTimeout, func() error { return other.CheckState("db-1", "up") })
	for range 4 {
		code, rows := runProbe(t, p)
		want := []probeResult{{POP: p.Node, Backend: "db-1", Answer: "silent"}, {POP: other.Node, Backend: "db-1", Answer: "silent"}}
		if code != 0 || fmt.Sprint(rows) != fmt.Sprint(want) {
			t.Fatalf("exit code %d, %+v", code, rows)
		}
	}
	if _, status, _ := p.Run(t, "status"); !strings.Contains(status, "All is well") || received.Load() != 0 {
		t.Errorf("the backend got %d bytes; %s", received.Load(), status)
	}
	other.Kill(t)
	if code, rows := runProbe(t, p); code != 1 || rows[len(rows)-1].Failed != "connect" {
		t.Errorf("a POP is gone: exit code %d, %+v", code, rows)
	}
	harness.MustRunAt(t, p, "pop drain %s --force", other.Node)
	if code, rows := runProbe(t, p); code != 0 {
		t.Errorf("it is in maintenance: exit code %d, %+v", code, rows)
	}
}
