package operator

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startPublishedPort starts a web app that closes connections on garbage. While dead is set it closes all at once.
func startPublishedPort(t *testing.T, dead *atomic.Bool) netip.AddrPort {
	return harness.StartHandler(t, func(c *net.TCPConn) {
		defer c.Close()
		if request := make([]byte, 4096); !dead.Load() {
			if n, _ := c.Read(request); strings.HasPrefix(string(request[:n]), "GET ") {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
			}
		}
	})
}

// checkPage returns an error unless a new connection gets a page.
func checkPage(url string) error {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	answer, err := (&http.Client{Timeout: harness.WaitTimeout, Transport: transport}).Get(url)
	if err == nil && answer.Body.Close() == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, answer.Status)
	}
	return err
}

// checkWarns returns an error unless a line of the status has all these words.
func checkWarns(t *testing.T, p *harness.POP, words ...string) error {
	if out := p.MustRun(t, "status"); len(harness.LinesWith(out, words...)) == 0 {
		return fmt.Errorf("no warning with %q in:\n%s", words, out)
	}
	return nil
}

// TestFailingClientsAreReported: the app dies behind a port that stays open, so that its health checks pass.
// Whatever way its clients take, another POP names the POP, the app and the reason.
func TestFailingClientsAreReported(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		m := harness.NewMesh(t, 2, relay)
		front, other := m.POPs[0], m.POPs[1]
		var dead atomic.Bool
		urls := map[string]string{}
		for app, flags := range map[string][]string{
			"tcp": nil, "link": nil, "http": {"--http", "--mode", "tcp"},
			"tls": {"--mode", "tls-terminate", "--sni", "*", "--cert", "self-signed", "--alpn", "http/1.1"},
		} {
			at, addr := front, harness.FreeAddress(t)
			if urls[app] = "http://" + addr; app == "link" {
				at = other
			} else if app == "tls" {
				urls[app] = "https://" + addr
			}
			front.MustRun(t, "backend", "add", app, "--app", app, "--region", "us", "--addr", startPublishedPort(t, &dead).String(), "--pop", at.Node)
			other.Signal(t, syscall.SIGSTOP) // both POPs want the address, and front must get it
			front.MustRun(t, append([]string{"service", "add", app, "--listen", addr}, flags...)...)
			other.Signal(t, syscall.SIGCONT)
			harness.Eventually(t, harness.WaitTimeout, func() error { return checkPage(urls[app]) })
		}
		dead.Store(true)
		for app, url := range urls {
			unit, cause := "clients", "closes them without sending data"
			if app == "http" {
				unit, cause = "requests", "no valid HTTP response"
			}
			harness.Eventually(t, harness.TimeLimit(t, 15*time.Second), func() error {
				_ = checkPage(url)
				return checkWarns(t, other, app+": ", unit+" failed at "+front.Node, cause)
			})
			if other.Metric(t, "edgeproxy_app_clients_failing", `app="`+app+`"`, `pop="`+front.Node+`"`) != 1 {
				t.Errorf("the metrics do not say that %s fails", app)
			}
		}
		harness.Eventually(t, harness.WaitTimeout, func() error { // the counts may come later than the warnings
			traffic, err := harness.GetJSON[api.Traffic](other, "traffic")
			for app := range urls {
				a, b := traffic.Apps[app], traffic.Backends[app]
				if err != nil || a.Served != 1 || a.Failed < 3 || a.BytesOut == 0 || b.Clients <= b.Failed || b.Failed == 0 || b.BytesIn == 0 {
					return fmt.Errorf("traffic of %s: %+v, of its backend: %+v, %v", app, a, b, err)
				}
			}
			return nil
		})
	})
}

// TestServerErrorsAreReported: an app that still serves some pages, but answers most requests with 500, gets a
// warning. The 501 that scanners provoke is no failure.
func TestServerErrorsAreReported(t *testing.T) {
	needs.Declare(t, needs.Time)
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Path[1:])
		w.WriteHeader(status)
	}))
	defer app.Close()
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("b", "us", harness.AddrOf(app.Listener)).WithApp("web")})
	addr := harness.FreeAddress(t)
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", addr)
	for _, status := range []string{"200", "501", "500", "500", "500"} {
		_ = checkPage("http://" + addr + "/" + status)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkWarns(t, p, "web: 3 of 5 requests failed", "status 5xx") })
	harness.ExpectOutput(t, p, "status", "    see troubleshooting.md#clients-fail")
}

// TestDeadAppBehindOpenPort: a client leaves such a backend in spite of its affinity, and the backend comes back
// with its app. Garbage, on which a healthy backend also closes without a byte, takes none out.
func TestDeadAppBehindOpenPort(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		var dead atomic.Bool
		rows := []harness.Row{harness.BackendRow("near", "us", startPublishedPort(t, &dead)), harness.BackendRow("far", "eu", startPublishedPort(t, new(atomic.Bool)))}
		p := harness.StartPOP(t, rows, relay, "EDGEPROXY_REGION=us")
		for began := time.Now(); time.Since(began) < 4*time.Second; harness.WaitUntil(t.Context(), time.Now().Add(20*time.Millisecond)) {
			c := p.Connect(t, []byte("\x00garbage\n"))
			_, _ = harness.ReadAll(c)
			c.Close()
			if out := p.MustRun(t, "status"); !strings.HasPrefix(out, "All is well") {
				t.Fatalf("after garbage:\n%s", out)
			}
		}
		dead.Store(true)
		harness.Eventually(t, harness.WaitTimeout, func() error { return checkPage("http://" + p.Listen) })
		harness.Eventually(t, harness.WaitTimeout, func() error { _ = checkPage("http://" + p.Listen); return p.CheckState("near", "hangs up early") })
		for range 50 {
			if err := checkPage("http://" + p.Listen); err != nil {
				t.Fatal(err)
			}
		}
		dead.Store(false)
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckState("near", "up") })
	})
}

// TestUnusableServiceIsNamed: without any client, the command and the status warn of rows that let no client in.
func TestUnusableServiceIsNamed(t *testing.T) {
	needs.Declare(t, needs.Time)
	b := harness.ServeBackend(t, "b", "us", harness.ListenAt(t, "127.0.0.1")) // on another host, it could get a port of the POP
	p := harness.StartPOP(t, []harness.Row{b.Row().WithApp("db")})
	step := func(command, says, status string) {
		t.Helper()
		if _, out, errs := p.Run(t, strings.Fields(command)...); !strings.Contains(out+errs, says) {
			t.Errorf("%s: want %q in %q", command, says, out+errs)
		}
		if err := checkWarns(t, p, status); err != nil {
			t.Errorf("after %s: %v", command, err)
		}
	}
	step("service add db --listen "+b.Addr.String(), "backend b is at", "All is well: 1 backend up")
	step(fmt.Sprint("service add db --listen :", b.Addr.Port()), "backend b is at", "All is well: 1 backend up")
	taken := harness.Listen(t)
	defer taken.Close() // also keeps it from the garbage collector, which would close it
	step("service add taken --listen "+taken.Addr().String(), "in use by another program", "in use by another program")
	step("service remove taken", "", "All is well")
	step("service add bd --listen "+harness.FreeAddress(t), `app "bd" has no backend`, `app "bd" has no backend`)
	if p.Metric(t, "edgeproxy_service_unusable", `app="bd"`) != 1 || p.Metric(t, "edgeproxy_app_backends_up", `app="bd"`) != 0 {
		t.Error("the metrics do not say that bd has no backend")
	}
	step("service remove bd", "", "All is well")
	step("client deny 0.0.0.0/0", "", "All is well")
	step("client deny ::/0", "all clients are refused now", "every client of the default listener is denied")
	step("client allow 192.0.2.0/24", "", "All is well")
}
