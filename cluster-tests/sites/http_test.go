package sites

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestHTTPServiceFromTheCommandLine(t *testing.T) {
	needs.Declare(t)
	secure, plain := harness.FreeAddress(t), harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain, "EDGEPROXY_ACCESS_LOG=on")
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "self-signed", "--listen", secure)
	p.MustRun(t, "service", "add", "api", "--http=h2c", "--cert", "self-signed", "--listen", secure)
	https, port80 := harness.NewVisitor(t, secure, true), harness.NewVisitor(t, plain, false)
	https.Expect(t, "https://www.example.com/", "", "503", "Request ID")

	var checked sync.Map
	noteCheck := func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" {
			checked.Store(r.Proto+" "+r.Header.Get("X-Forwarded-Proto")+"://"+r.Host, true)
		}
	}
	api := harness.StartWebApp(t, "api-1", noteCheck)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", noteCheck), "--health-check", "http path=/health")
	p.MustRun(t, "backend", "add", "api-1", "--app", "api", "--region", "eu", "--addr", api, "--health-check", "http path=/health")
	https.Expect(t, "https://www.example.com/page?secret", "", "HTTP/2.0 200",
		"web-1 HTTP/1.1 https://www.example.com pop="+p.Node+" for=192.88.99.253") // the visitor sends X-Forwarded-For
	https.Expect(t, "https://192.0.2.1/", "x", "api-1 HTTP/2.0 https://192.0.2.1", "body=x")
	p.ExpectLog(t, "request", "/page", "web-1")
	for _, want := range []string{"HTTP/1.1 https://www.example.com", "HTTP/2.0 https://" + api} {
		p.WaitFor(t, func() error {
			if _, ok := checked.Load(want); !ok {
				return fmt.Errorf("no health check like %s", want)
			}
			return nil
		})
	}

	_, port, _ := net.SplitHostPort(secure)
	port80.Expect(t, "http://www.example.com/a?b", "", "301", "https://www.example.com:"+port+"/a?b")
	p.MustRun(t, "service", "set", "web", "--plain", "serve", "--keep-alive", "3s")
	port80.Expect(t, "http://www.example.com/", "", "200", "web-1 HTTP/1.1 http://www.example.com")
	port80.Expect(t, "http://other.example.com/", "x", "308")

	harness.ExpectWords(t, p.MustRun(t, "service", "list", "--json"), `"http": "h2c"`, `"plain": "serve"`, `"keep_alive_ms": 3000`)
	harness.ExpectWords(t, p.MustRun(t, "client", "list", "--backend", "api-1"), "api-1")
	if ok, failed := p.Metric(t, "edgeproxy_http_requests_total", `app="web"`, `class="2xx"`), p.Metric(t, "edgeproxy_http_requests_total", `app="web"`, `class="5xx"`); ok != 2 || failed != 1 {
		t.Errorf("%v requests with 2xx and %v with 5xx, want 2 and 1", ok, failed)
	}
	if st := p.Status(t); len(st.Faults) > 0 || len(p.Log.Lines("secret")) > 0 {
		t.Errorf("faults %v; queries in the log: %q", st.Faults, p.Log.Lines("secret"))
	}

	p.MustRun(t, "client", "deny", "127.0.0.0/8", "--app", "web")
	p.WaitFor(t, func() error { return port80.Check("http://www.example.com/", "", "403") })
}

func TestStatusSuggestsHTTP(t *testing.T) {
	needs.Declare(t, needs.Time)
	addr := harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8")
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--mode", "tls-terminate", "--cert", "self-signed", "--listen", addr)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", nil))
	harness.ExpectWords(t, p.MustRun(t, "explain", "8.8.8.8"), "goes to web-1") // the only app
	harness.NewVisitor(t, addr, true).Expect(t, "https://localhost/", "", "HTTP/1.1 200", " ://localhost")
	harness.WaitForAdvice(t, p, true, "edgeproxy service set web --http")

	p.MustRun(t, "service", "set", "web", "--http", "--plain", "serve")
	harness.NewVisitor(t, addr, true).Expect(t, "https://localhost/", "", "HTTP/2.0 200", "https://localhost", "for=203.0.113.7")
	status := p.Status(t)
	if got := fmt.Sprint(status.Warnings, status.Advice); strings.Contains(got, "--http") || !strings.Contains(got, "plain HTTP is not served") {
		t.Errorf("warnings and advice: %s", got)
	}
}

// The apps are behind a second POP, so each new connection with them goes through a link.
func TestHTTPThroughAnotherPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_HTTP_ADDR=off")
	near, far, addr := m.POPs[0], m.POPs[1], harness.FreeAddress(t)
	near.SetEnv("EDGEPROXY_APP", "web")
	near.SetEnv("EDGEPROXY_LISTEN_ADDR", addr)
	m.Start(t)
	var posts atomic.Int64
	replica := harness.StartWebApp(t, "replica", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.Header().Set("Fly-Replay", "instance=primary")
		}
	})
	primary := harness.StartWebApp(t, "primary", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			posts.Add(1)
		}
		sendUnusualResponse(w, r)
	})
	// With so short a keep-alive, the old process of an upgrade needs new connections too.
	far.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--replay", "--keep-alive", "1ms", "--affinity-ttl", "0")
	far.MustRun(t, "backend", "add", "replica", "--app", "web", "--region", "eu", "--addr", replica, "--pop", far.Node)
	far.MustRun(t, "backend", "add", "primary", "--app", "web", "--region", "eu", "--addr", primary, "--pop", far.Node)
	idle := harness.NewVisitor(t, addr, false)
	near.WaitFor(t, func() error { return idle.Check("http://web/", "", "200", "replica", "pop="+near.Node) })
	near.WaitFor(t, func() error { return idle.Check("http://web/", "", "200", "primary") })

	var clients sync.WaitGroup
	var sent, answers atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer clients.Wait()
	defer stop()
	for _, body := range []string{"", "", "write", "write"} {
		v := harness.NewVisitor(t, addr, false)
		clients.Go(func() {
			for harness.WaitUntil(ctx, time.Now().Add(harness.Poll)) {
				want := "200"
				if body != "" {
					sent.Add(1)
					want = "200 OK  primary"
				}
				if err := v.Check("http://web/", body, want, "body="+body); err != nil {
					t.Error(err)
					return
				}
				answers.Add(1)
			}
		})
	}
	waitForAnswers := func() {
		before := answers.Load()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if n := answers.Load() - before; n < 100 && !t.Failed() {
				return fmt.Errorf("%d answers", n)
			}
			return nil
		})
	}
	waitForAnswers()
	near.MustRun(t, "backend", "drain", "replica")
	near.WaitFor(t, func() error { return near.CheckConnections("replica", 0) })
	near.MustRun(t, "service", "set", "web", "--replay=false")
	near.Upgrade(t)
	idle.Expect(t, "http://web/", "", "200", "primary") // its connection is still with the old process
	waitForAnswers()
	stop()
	clients.Wait()
	if posts.Load() != sent.Load() {
		t.Errorf("%d POSTs were sent, and %d have arrived", sent.Load(), posts.Load())
	}
	expectUnusualResponses(t, addr)
}

// unusualResponses has by path what an app sends, and a pattern for what its client gets. LF stands for CR LF.
// Each response ends its connection, because a PUT that meets a closed one is not repeated.
var unusualResponses = map[string]struct{ sent, want string }{
	"/blank":     {"HTTP/1.1 200 OK\nConnection: close\nA : 1\nContent-Length : 2\n\nabc", "200 OK\nA: 1\n.*\n\nab$"},
	"/upgrade":   {"HTTP/1.1 426 No\nConnection: close, A\nA: 1\nUpgrade: b\n\n", "426 Upgrade Required\nUpgrade: b\n"},
	"/trailer":   {"HTTP/1.1 200 OK\nConnection: close\nTrailer: A\nTransfer-Encoding: chunked\n\n1\na\n0\nA: 1\n\n", "200 .*\n0\nA: 1\n\n$"},
	"/chunks":    {"HTTP/1.0 200 OK\nTransfer-Encoding: chunked\n\n1\na\n0\n\n", "502 "},
	"/no-chunks": {"HTTP/1.0 200 OK\nTransfer-Encoding: chunked\n\nabc", "200 .*\nabc\n0\n\n$"},
}

func sendUnusualResponse(w http.ResponseWriter, r *http.Request) {
	if response, ok := unusualResponses[r.URL.Path]; ok {
		conn, _, _ := http.NewResponseController(w).Hijack()
		fmt.Fprint(conn, strings.ReplaceAll(response.sent, "\n", "\r\n"))
		conn.Close()
		panic(http.ErrAbortHandler) // prevents the usual response
	}
}

// expectUnusualResponses asks for each with an empty upload, which must get one 100 first.
func expectUnusualResponses(t *testing.T, addr string) {
	for path, response := range unusualResponses {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
		fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: web\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 0\r\n\r\n", path)
		got, err := io.ReadAll(conn)
		conn.Close()
		want := "(?s)^HTTP/1.1 100 Continue\n\nHTTP/1.1 " + response.want
		if !regexp.MustCompile(strings.ReplaceAll(want, "\n", "\r\n")).Match(got) {
			t.Errorf("%s gets %q, %v; want %q", path, got, err, want)
		}
	}
}
