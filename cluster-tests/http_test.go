package clustertests

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// startWebApp starts a backend that speaks HTTP/1.1 and h2c. It answers with its id and with what it has learned
// of the request.
func startWebApp(t *testing.T, id string, onRequest func(http.ResponseWriter, *http.Request)) (addr string) {
	ln := harness.Listen(t)
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if onRequest != nil {
			onRequest(w, r)
		}
		fmt.Fprintf(w, "%s %s %s://%s pop=%s for=%s body=%s", id, r.Proto, r.Header.Get("X-Forwarded-Proto"), r.Host,
			r.Header.Get("Edgeproxy-Pop"), r.Header.Get("X-Forwarded-For"), body)
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
	return ln.Addr().String()
}

// visitor is an HTTP client that connects to one address, whatever the URL, and trusts every certificate.
type visitor struct{ transport *http.Transport }

func newVisitor(t *testing.T, addr string, http2 bool) visitor {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: http2,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}}
	t.Cleanup(transport.CloseIdleConnections)
	return visitor{transport}
}

// check returns an error unless the status line, the header Location and the body contain all words. A request
// with a body is a POST.
func (v visitor) check(url, body string, words ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.WaitTimeout)
	defer cancel()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, _ := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	req.Header.Set("X-Forwarded-For", "203.0.113.7")
	res, err := v.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if got := fmt.Sprintf("%s %s %s %s", res.Proto, res.Status, res.Header.Get("Location"), text); err != nil || !harness.ContainsAll(got, words) {
		return fmt.Errorf("%s %s: %q, %v; want %q", method, url, got, err, words)
	}
	return nil
}

func (v visitor) expect(t *testing.T, url, body string, words ...string) {
	t.Helper()
	if err := v.check(url, body, words...); err != nil {
		t.Fatal(err)
	}
}

func TestHTTPServiceFromTheCommandLine(t *testing.T) {
	t.Parallel()
	secure, plain := harness.FreeAddress(t), harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain, "EDGEPROXY_ACCESS_LOG=on")
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "self-signed", "--listen", secure)
	p.MustRun(t, "service", "add", "api", "--http=h2c", "--cert", "self-signed", "--listen", secure)
	https, port80 := newVisitor(t, secure, true), newVisitor(t, plain, false)
	https.expect(t, "https://www.example.com/", "", "503", "Request ID")

	var checked sync.Map
	noteCheck := func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" {
			checked.Store(r.Proto+" "+r.Header.Get("X-Forwarded-Proto")+"://"+r.Host, true)
		}
	}
	api := startWebApp(t, "api-1", noteCheck)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startWebApp(t, "web-1", noteCheck), "--health-check", "http path=/health")
	p.MustRun(t, "backend", "add", "api-1", "--app", "api", "--region", "eu", "--addr", api, "--health-check", "http path=/health")
	https.expect(t, "https://www.example.com/page?secret", "", "HTTP/2.0 200", "web-1 HTTP/1.1 https://www.example.com pop="+p.Node+" for=127.")
	https.expect(t, "https://192.0.2.1/", "x", "api-1 HTTP/2.0 https://192.0.2.1", "body=x")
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
	port80.expect(t, "http://www.example.com/a?b", "", "301", "https://www.example.com:"+port+"/a?b")
	p.MustRun(t, "service", "set", "web", "--plain", "serve", "--keep-alive", "3s")
	port80.expect(t, "http://www.example.com/", "", "200", "web-1 HTTP/1.1 http://www.example.com")
	port80.expect(t, "http://other.example.com/", "x", "308")

	expectWords(t, p.MustRun(t, "service", "list", "--json"), `"http": "h2c"`, `"plain": "serve"`, `"keep_alive_ms": 3000`)
	expectWords(t, p.MustRun(t, "client", "list", "--backend", "api-1"), "api-1")
	if ok, failed := p.Metric(t, "edgeproxy_http_requests_total", `app="web"`, `class="2xx"`), p.Metric(t, "edgeproxy_http_requests_total", `app="web"`, `class="5xx"`); ok != 2 || failed != 1 {
		t.Errorf("%v requests with 2xx and %v with 5xx, want 2 and 1", ok, failed)
	}
	if st := p.Status(t); len(st.Faults) > 0 || len(p.Log.Lines("secret")) > 0 {
		t.Errorf("faults %v; queries in the log: %q", st.Faults, p.Log.Lines("secret"))
	}

	p.MustRun(t, "client", "deny", "127.0.0.0/8", "--app", "web")
	p.WaitFor(t, func() error { return port80.check("http://www.example.com/", "", "403") })
}

func TestStatusSuggestsHTTP(t *testing.T) {
	t.Parallel()
	addr := harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8")
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--mode", "tls-terminate", "--cert", "self-signed", "--listen", addr)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startWebApp(t, "web-1", nil))
	expectWords(t, p.MustRun(t, "explain", "8.8.8.8"), "goes to web-1") // the only app
	warnings := func() string { return fmt.Sprint(p.Status(t).Warnings) }
	newVisitor(t, addr, true).expect(t, "https://localhost/", "", "HTTP/1.1 200", " ://localhost")
	expectWords(t, warnings(), "edgeproxy service set web --http")

	p.MustRun(t, "service", "set", "web", "--http", "--plain", "serve")
	newVisitor(t, addr, true).expect(t, "https://localhost/", "", "HTTP/2.0 200", "https://localhost", "for=203.0.113.7")
	if got := warnings(); strings.Contains(got, "--http") || !strings.Contains(got, "plain HTTP is not served") {
		t.Errorf("warnings: %s", got)
	}
}

// A POP of the last release relays the service as bytes, with the certificate from files.
func TestReleasedPOPAndHTTP(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // it builds the released program
	t.Parallel()
	m := harness.PlanMesh(t, 2, "EDGEPROXY_HTTP_ADDR=off")
	old, today, addr, certs := m.POPs[0], m.POPs[1], harness.FreeAddress(t), t.TempDir()
	harness.NewCA(t).Issue(t, "www.example.com").Install(t, certs+"/www")
	old.Program = harness.BuildCommit(t, "716e1d9")
	old.SetEnv("EDGEPROXY_CERT_DIR", certs)
	today.SetEnv("EDGEPROXY_LISTEN_ADDR", "off")
	m.Start(t)
	add := []string{"service", "add", "web", "--http", "--host", "www.example.com"}
	for _, args := range [][]string{add, {"service", "add", "web", "--mode", "tls-terminate", "--cert", "self-signed"}} {
		if code, _, stderr := today.Run(t, args...); code == 0 || !strings.Contains(stderr, old.Node) {
			t.Errorf("%v without --force: exit code %d, %s", args, code, stderr)
		}
	}
	today.MustRun(t, append(add, "--listen", "", "--force")...)
	old.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startWebApp(t, "web-1", nil))
	expectWords(t, fmt.Sprint(today.Status(t).Warnings), "POP "+old.Node+" does not support --http")
	harness.CheckReplication(t, "mixed", m.POPs...)

	today.Stop(t) // the two share this machine's addresses
	old.MustRun(t, "service", "set", "web", "--listen", addr)
	old.WaitFor(t, func() error {
		return newVisitor(t, addr, true).check("https://www.example.com/", "", "HTTP/1.1 200", "for=203.0.113.7")
	})
	old.Stop(t)
	old.Program = today.Program
	old.Start(t)
	newVisitor(t, addr, true).expect(t, "https://www.example.com/", "", "HTTP/2.0 200", "for=127.")
}

// The apps are behind a second POP, so each new connection with them goes through a link.
func TestHTTPThroughAnotherPOP(t *testing.T) {
	t.Parallel()
	m := harness.PlanMesh(t, 2, "EDGEPROXY_HTTP_ADDR=off")
	near, far, addr := m.POPs[0], m.POPs[1], harness.FreeAddress(t)
	near.SetEnv("EDGEPROXY_APP", "web")
	near.SetEnv("EDGEPROXY_LISTEN_ADDR", addr)
	m.Start(t)
	var posts atomic.Int64
	replica := startWebApp(t, "replica", func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.Header().Set("Fly-Replay", "instance=primary")
		}
	})
	primary := startWebApp(t, "primary", func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			posts.Add(1)
		}
	})
	// With so short a keep-alive, the old process of an upgrade needs new connections too.
	far.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--replay", "--keep-alive-ms", "1", "--affinity-ttl", "0")
	far.MustRun(t, "backend", "add", "replica", "--app", "web", "--region", "eu", "--addr", replica, "--pop", far.Node)
	far.MustRun(t, "backend", "add", "primary", "--app", "web", "--region", "eu", "--addr", primary, "--pop", far.Node)
	idle := newVisitor(t, addr, false)
	near.WaitFor(t, func() error { return idle.check("http://web/", "", "200", "replica", "pop="+near.Node) })
	near.WaitFor(t, func() error { return idle.check("http://web/", "", "200", "primary") })

	var clients sync.WaitGroup
	var sent, answers atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer clients.Wait()
	defer stop()
	for _, body := range []string{"", "", "write", "write"} {
		v := newVisitor(t, addr, false)
		clients.Go(func() {
			for ctx.Err() == nil {
				want := "200"
				if body != "" {
					sent.Add(1)
					want = "200 OK  primary"
				}
				if err := v.check("http://web/", body, want, "body="+body); err != nil {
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
	idle.expect(t, "http://web/", "", "200", "primary") // its connection is still with the old process
	waitForAnswers()
	stop()
	clients.Wait()
	if posts.Load() != sent.Load() {
		t.Errorf("%d POSTs were sent, and %d have arrived", sent.Load(), posts.Load())
	}
}

func expectWords(t *testing.T, text string, words ...string) {
	t.Helper()
	if !harness.ContainsAll(text, words) {
		t.Errorf("want %q in:\n%s", words, text)
	}
}
