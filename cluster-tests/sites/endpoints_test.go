package sites

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const originName = "origin.example.net"

// endpointKind is a way in which a backend can listen.
type endpointKind struct {
	name string
	host string // that the backend gets if the client asks for localhost
	// listen returns a listener and the flags of "backend add" for it. dir is in socket_roots.
	listen func(t *testing.T, dir string) (_ net.Listener, flags string)
}

var endpointKinds = []endpointKind{
	{"tcp", "localhost", listenByTCP},
	{"unix", "localhost", listenAtSocket},
	{"tls", originName, listenWithTLS},
}

func listenByTCP(t *testing.T, _ string) (net.Listener, string) {
	ln := harness.Listen(t)
	return ln, "--addr " + ln.Addr().String()
}

var socketCount atomic.Int32

func listenAtSocket(t *testing.T, dir string) (net.Listener, string) {
	ln, err := net.Listen("unix", fmt.Sprintf("%s/%d.sock", dir, socketCount.Add(1)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln, "--addr unix:" + ln.Addr().String()
}

func listenWithTLS(t *testing.T, _ string) (net.Listener, string) {
	ln, ca, file := harness.Listen(t), harness.NewCA(t), t.TempDir()+"/ca.pem"
	harness.Overwrite(t, file, ca.PEM)
	config := &tls.Config{Certificates: []tls.Certificate{ca.Issue(t, originName).Certificate}, NextProtos: []string{"h2", "http/1.1"}}
	return tls.NewListener(ln, config), fmt.Sprintf("--addr https://%s --tls-name %s --trust %s", ln.Addr(), originName, file)
}

// socketDir returns a directory whose path leaves room for the name of a socket.
func socketDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "s")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func serveHTTP(t *testing.T, ln net.Listener, app http.HandlerFunc) {
	server := &http.Server{Protocols: new(http.Protocols), Handler: app}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
}

// describeRequest responds with the request's protocol, host and size. A WebSocket gets echoAfterEnd.
func describeRequest(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") == "" {
		size, _ := io.Copy(io.Discard, r.Body)
		w.Header().Set("Location", r.URL.Query().Get("to"))
		fmt.Fprintf(w, "got %s at %s with %d bytes", r.Proto, r.Host, size)
	} else if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		echoAfterEnd(conn)
	}
}

// echoAfterEnd sends all back when the client has half-closed. If the first byte is "!", it sends a long text at once.
func echoAfterEnd(conn net.Conn) {
	defer conn.Close()
	in := bufio.NewReader(conn)
	if first, _ := in.Peek(1); string(first) == "!" {
		io.WriteString(conn, longText)
	} else if all, err := io.ReadAll(in); err == nil {
		conn.Write(all)
	}
}

var longText = strings.Repeat("0123456789", 70_000)

// checkStream returns an error unless echoAfterEnd gives longText and a regular end, whichever side ends first.
func checkStream(p *harness.POP, upgrade string) error {
	for _, text := range []string{"!", longText} {
		conn, err := p.Dial([]byte(upgrade))
		if err != nil {
			return err
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
		in := bufio.NewReader(conn)
		if upgrade != "" {
			if res, err := http.ReadResponse(in, nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
				return fmt.Errorf("the upgrade gets %v, %v", res, err)
			}
		}
		if io.WriteString(conn, text); text == longText {
			conn.CloseWrite()
		}
		if got, err := io.ReadAll(in); err != nil || string(got) != longText {
			return fmt.Errorf("%.3q gets %d bytes, %v", text, len(got), err)
		}
	}
	return nil
}

// endpointMesh is two POPs. The second one reaches the backends through the first.
type endpointMesh struct {
	endpointKind
	pops []*harness.POP
	dir  string
}

// TestEachKindOfEndpoint uses each kind of endpoint in each way, directly and through a POP.
func TestEachKindOfEndpoint(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, kind := range endpointKinds {
		t.Run(kind.name, func(t *testing.T) {
			needs.Declare(t)
			m := endpointMesh{endpointKind: kind, dir: socketDir(t)}
			m.pops = harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_BACKEND_WAIT_SECS=1", "EDGEPROXY_SOCKET_ROOTS="+m.dir, harness.LongConnectTimeout).POPs
			m.pops[0].MustRun(t, "service", "add", "web", "--early-data")
			t.Run("TCP", m.testTCP)
			t.Run("h2c", func(t *testing.T) { m.testHTTP(t, "--http=h2c", "HTTP/2.0") })
			t.Run("HTTP1", func(t *testing.T) { m.testHTTP(t, "--http", "HTTP/1.1") })
			t.Run("cancel", m.testCancel)
			t.Run("cache", m.testCacheAndCookie)
		})
	}
}

// add starts a backend, and returns when both POPs use it and know that it passes its check. It is removed after the test.
func (m endpointMesh) add(t *testing.T, check, flags string, serve func(net.Listener)) (id string, ln net.Listener) {
	ln, address := m.listen(t, m.dir)
	serve(ln)
	id = filepath.Base(t.Name())
	command := fmt.Sprintf("backend add %s --app web --pop %s --wait 60s %s %s", id, m.pops[0].Node, address, flags)
	m.pops[0].MustRun(t, append(strings.Fields(command), "--health-check", check+" interval=200ms timeout=20s")...)
	t.Cleanup(func() { m.pops[0].MustRun(t, "backend", "remove", id) })
	m.waitForVerdict(t, id, true)
	return id, ln
}

func (m endpointMesh) waitForVerdict(t *testing.T, id string, up bool) {
	for _, p := range m.pops {
		p.WaitFor(t, func() error { return p.CheckVerdicts(id, up, 1) })
	}
}

func (m endpointMesh) testTCP(t *testing.T) {
	id, ln := m.add(t, "tcp", "", func(ln net.Listener) {
		go func() {
			for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
				go echoAfterEnd(conn)
			}
		}()
	})
	for _, p := range m.pops {
		if err := checkStream(p, ""); err != nil {
			t.Errorf("at %s: %v", p.Node, err)
		}
	}
	ln.Close()
	m.waitForVerdict(t, id, false)
}

func (m endpointMesh) testHTTP(t *testing.T, flag, protocol string) {
	m.pops[0].MustRun(t, "service", "set", "web", "--mode", "tcp", flag)
	id, ln := m.add(t, "http", "", func(ln net.Listener) { serveHTTP(t, ln, describeRequest) })
	for _, p := range m.pops {
		waitForPage(t, p, "/", "got "+protocol+" at "+m.host)
		harness.NewVisitor(t, p.Listen, false).Expect(t, "http://localhost/", longText, fmt.Sprintf("with %d bytes", len(longText)))
		if err := checkStream(p, "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"); err != nil {
			t.Errorf("a WebSocket at %s: %v", p.Node, err)
		}
	}
	m.pops[0].MustRun(t, "backend", "drain", id, "--wait", "60s")
	ln.Close()
	m.waitForVerdict(t, id, false)
}

// testCancel: the app sees that the client has left, and the request keeps its slot until the app responds.
func (m endpointMesh) testCancel(t *testing.T) {
	var arrived, cancelled atomic.Int32
	finish := make(chan struct{})
	defer close(finish)
	id, _ := m.add(t, "tcp", "--hard 1", func(ln net.Listener) {
		serveHTTP(t, ln, func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/report" {
				arrived.Add(1)
				<-r.Context().Done()
				cancelled.Add(1)
				<-finish
			}
		})
	})
	for i, p := range m.pops {
		waitForStatus(t, p, "/", http.StatusOK) // so the next request has a pooled connection
		request, cancel := context.WithCancel(t.Context())
		go func() {
			for openPath(request, p, "/report") == http.StatusServiceUnavailable { // the other POP had the slot
			}
		}()
		waitForCount(t, &arrived, i+1)
		cancel()
		waitForCount(t, &cancelled, i+1)
		if got := openPath(t.Context(), p, "/"); got != http.StatusServiceUnavailable {
			t.Errorf("a request beside the cancelled one has the status %d at %s", got, p.Node)
		}
		finish <- struct{}{}
		p.WaitFor(t, func() error { return p.CheckConnections(id, 0) })
	}
}

func waitForCount(t *testing.T, count *atomic.Int32, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := int(count.Load()); got < want {
			return fmt.Errorf("the count is %d, want %d", got, want)
		}
		return nil
	})
}

func (m endpointMesh) testCacheAndCookie(t *testing.T) {
	m.pops[0].MustRun(t, "service", "set", "web", "--cache", "--affinity-cookie")
	var fetched atomic.Int32
	m.add(t, "tcp", "", func(ln net.Listener) {
		serveHTTP(t, ln, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/logo" {
				w.Header().Set("Cache-Control", "public, max-age=600")
				fmt.Fprint(w, "fetch ", fetched.Add(1), ".")
			}
		})
	})
	for _, p := range m.pops {
		p.WaitFor(t, func() error { // only a hit has the number of the last fetch
			return harness.NewVisitor(t, p.Listen, false).Check("http://localhost/logo", "", fmt.Sprint("fetch ", fetched.Load(), "."))
		})
		if res, err := http.Head("http://" + p.Listen + "/cart"); err != nil || len(res.Cookies()) != 1 {
			t.Errorf("want a cookie at %s: %v, %v", p.Node, res, err)
		}
	}
}
