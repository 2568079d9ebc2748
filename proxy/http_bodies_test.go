package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

// scriptedBackend starts a backend of the app web that handles each connection itself.
func scriptedBackend(t testing.TB, handle func(c net.Conn, in *bufio.Reader)) target {
	ln := listen(t)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go func() {
				defer c.Close()
				handle(c, bufio.NewReader(c))
			}()
		}
	}()
	return target{id: "a", app: "web", addr: ln.Addr().(*net.TCPAddr).AddrPort()}
}

// readHead returns the first line and the header of a message as they were sent.
func readHead(in *bufio.Reader) (head string) {
	for line, err := "", error(nil); line != "\r\n" && err == nil; head += line {
		line, err = in.ReadString('\n')
	}
	return head
}

func TestHeadReachesTheAppAsItWasSent(t *testing.T) {
	r := startSites(t, setup{targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		head := readHead(in)
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n%s", head)
	})}}, plainSite)
	for request, want := range map[string]string{
		"GET //a|b/%2F%2f?x=%2F HTTP/1.1\n":      "GET //a|b/%2F%2f?x=%2F HTTP/1.1\r\n",
		"GET /é%2F? HTTP/1.1\n":                  "GET /é%2F? HTTP/1.1\r\n",
		"DELETE / HTTP/1.1\nContent-Length: 0\n": "\r\nContent-Length: 0\r\n",
		"POST / HTTP/1.1\n":                      "\r\nContent-Length: 0\r\n",
		"GET / HTTP/1.1\nConnection: upgrade\nUpgrade: x\nsec-websocket-key: k\n": "\r\nSec-WebSocket-Key: k\r\n",
	} {
		sendRaw(t, r.addr, request+"Host: h\n\n").expect(t, 200, want)
	}
	if got := sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: h\n\n"); strings.Contains(got.text, "Content-Length") || strings.Contains(got.text, "User-Agent") {
		t.Errorf("the POP has added to\n%s", got.text)
	}
}

func TestUnusualPathReachesAnH2CApp(t *testing.T) {
	service := plainSite
	service.HTTP = mesh.H2C
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, service)
	for _, path := range []string{"//a|b%2Fc?d=%2F", "/a|b%2Fc", "/"} {
		sendRaw(t, r.addr, "GET "+path+" HTTP/1.1\nHost: h:81\n\n").expect(t, 200, "GET "+path+" HTTP/2.0\r\nHost: h:81\r\n")
	}
}

func TestWebSocketAnswerKeepsItsSpelling(t *testing.T) {
	r := startSites(t, setup{targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		readHead(in)
		fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a\r\n\r\n")
	})}}, plainSite)
	c := dial(t, r.addr)
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	if head := readHead(bufio.NewReader(c)); !strings.Contains(head, "\r\nSec-WebSocket-Accept: a\r\n") {
		t.Error(head)
	}
}

func TestNoContentLosesItsLength(t *testing.T) {
	r := startSites(t, setup{targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		readHead(in)
		fmt.Fprint(c, "HTTP/1.1 204 No Content\r\nContent-Length: 4\r\n\r\ngone")
	})}}, site("web"))
	if h := r.browser(t, "HTTP/2.0").do(t, "DELETE", "/", nil).expect(t, 204, "").header; h["Content-Length"] != nil {
		t.Errorf("header %v", h)
	}
}

func TestPlainHTTPAtAnHTTPSPortGetsAPage(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			r := startSitesWith(t, impl, setup{}, site("web"))
			sendRaw(t, r.addr, "POST /login HTTP/1.1\nHost: h\n\n").expect(t, 400, "needs HTTPS")
			sendRaw(t, r.addr, "SSH-2.0-OpenSSH_9.2\n").expect(t, 0, "")
			r.server.Set(r.port, passthrough("db", "db.example"))
			sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: h\n\n").expect(t, 0, "")
		})
	}
}

// TestWaitingUploadsLeaveTheWindowOpen has more uploads than fit into the window of their connection. The app reads none
// of them before it has got the one that began last.
func TestWaitingUploadsLeaveTheWindowOpen(t *testing.T) {
	needs.Slow(t)
	const uploads, size = 20, 8 << 20 // more than the sockets to the app hold
	var waiting atomic.Int64
	last := make(chan struct{})
	r := startSites(t, setup{BufferDir: t.TempDir(), targets: []target{webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/wait" {
			waiting.Add(1)
			select {
			case <-last:
			case <-r.Context().Done():
			}
		}
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	})}}, site("web"))
	b, body := r.browser(t, "HTTP/2.0"), make([]byte, size)
	b.get(t, "/").expect(t, 200, "0")
	answers := make(chan answer, uploads)
	for range uploads {
		go func() { answers <- b.do(t, "PUT", "/wait", bytes.NewReader(body)) }()
	}
	eventually(t, "five uploads wait in files", func() bool { return waiting.Load() == uploads && r.server.Buffers().Bytes > 4*size/2 })
	b.do(t, "PUT", "/", bytes.NewReader(body)).expect(t, 200, fmt.Sprint(size))
	close(last)
	for range uploads {
		(<-answers).expect(t, 200, fmt.Sprint(size))
	}
	eventually(t, "the files are gone", func() bool { return r.server.Buffers().Bytes == 0 })
}

func TestAppThatAnswersEarlyGetsTheRest(t *testing.T) {
	const size = 8 << 20
	for _, status := range []string{"202 Accepted\r\nContent-Length: 0", "204 No Content", "401 Unauthorized\r\nContent-Length: 0"} {
		for _, buffer := range []bool{false, true} {
			received := make(chan int64, 1)
			service := plainSite
			service.Buffer = buffer
			r := startSites(t, setup{BufferDir: t.TempDir(), targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
				readHead(in)
				fmt.Fprintf(c, "HTTP/1.1 %s\r\n\r\n", status)
				n, _ := io.CopyN(io.Discard, in, size)
				received <- n
			})}}, service)
			got := sendRaw(t, r.addr, fmt.Sprintf("PUT / HTTP/1.1\nHost: h\nContent-Length: %d\n\n%s", size, make([]byte, size)))
			if n := <-received; n != size || fmt.Sprint(got.status) != status[:3] {
				t.Errorf("buffer %v: the client got %d %s, and the app %d bytes", buffer, got.status, got.text, n)
			}
		}
	}
}

func TestAppThatAnswersEarlyGetsAllChunks(t *testing.T) {
	const size = 300 << 10
	received, sent := make(chan int64, 1), make(chan struct{})
	r := startSites(t, setup{targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		readHead(in)
		fmt.Fprint(c, "HTTP/1.1 204 No Content\r\n\r\n")
		<-sent
		n, _ := io.Copy(io.Discard, httputil.NewChunkedReader(in))
		received <- n
	})}}, plainSite)
	c := dial(t, r.addr)
	fmt.Fprintf(c, "PUT / HTTP/1.1\r\nHost: h\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", size, make([]byte, size))
	answer, _ := io.ReadAll(c)
	if close(sent); <-received != size {
		t.Errorf("the app lacks a part of the body, and the client got %q", answer)
	}
}

// TestRefusalReachesAClientThatSendsAllFirst: the app closes its connection, so the POP must drop the rest.
func TestRefusalReachesAClientThatSendsAllFirst(t *testing.T) {
	needs.Slow(t)
	const size = 32 << 20
	r := startSites(t, setup{targets: []target{webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	})}}, plainSite)
	c := dial(t, r.addr)
	if _, err := fmt.Fprintf(c, "PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", size, make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	readAnswer(http.ReadResponse(bufio.NewReader(c), nil)).expect(t, 413, "")
}

// TestBrokenUploadResetsTheApp: gunicorn and others take a normal end for the end of the body.
func TestBrokenUploadResetsTheApp(t *testing.T) {
	arrived, ended := make(chan struct{}), make(chan error, 1)
	r := startSites(t, setup{targets: []target{scriptedBackend(t, func(_ net.Conn, in *bufio.Reader) {
		readHead(in)
		close(arrived)
		_, err := io.Copy(io.Discard, in)
		ended <- err
	})}}, plainSite)
	c := dial(t, r.addr)
	fmt.Fprint(c, "PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\nthe first part")
	<-arrived
	c.Close()
	if err := <-ended; err == nil {
		t.Error("the app saw a normal end")
	}
}

func TestPHPGetsALongBodyIfItRespondsWithoutAskingForIt(t *testing.T) {
	targets := []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
		if r, err := http.ReadRequest(in); err == nil {
			fmt.Fprint(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 10\r\n\r\ngot ")
			n, _ := io.Copy(io.Discard, r.Body)
			fmt.Fprint(c, n)
		}
	})}
	service := site("web")
	service.Buffer = true
	r := startSites(t, setup{BufferDir: t.TempDir(), targets: targets}, service)
	snap := snapshot(t, targets)
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Files, all[0].PHP = "/srv/site", "unix:/run/php.sock" })
	r.router.Update(snap, time.Now())
	r.browser(t, "HTTP/1.1").do(t, "PUT", "/", strings.NewReader(strings.Repeat("x", 100_000))).expect(t, 200, "got 100000")
}

func TestBufferedBodiesArriveUnchanged(t *testing.T) {
	var text strings.Builder
	for i := range 300_000 {
		fmt.Fprintln(&text, i)
	}
	for _, version := range []mesh.HTTPVersion{mesh.HTTP1, mesh.H2C} {
		service := site("web")
		service.HTTP, service.Buffer, service.Reuse = version, true, mesh.ReuseSafe
		r := startSites(t, setup{BufferDir: t.TempDir(), targets: []target{deadBackend(t, "dead"), webBackend(t, "a", describing).at(1)}}, service)
		var all sync.WaitGroup
		for _, proto := range []string{"HTTP/1.1", "HTTP/2.0"} {
			for _, size := range []int{1, 64 << 10, 64<<10 + 1, 256<<10 + 1, text.Len()} {
				all.Go(func() {
					body := text.String()[:size]
					got := r.browser(t, proto).do(t, "POST", "/", unsized(body), "Expect", "100-continue")
					if !strings.HasSuffix(got.text, "\r\n\r\n"+body) || !strings.Contains(got.text, fmt.Sprintf("Content-Length: %d\r\n", size)) || strings.Contains(got.text, "Expect") {
						t.Errorf("%d bytes by %s to %s: %d %.300q", size, proto, version, got.status, got.text)
					}
				})
			}
		}
		all.Wait()
		eventually(t, "the files are gone", func() bool { return r.server.Buffers().Bytes == 0 })
	}
}

func TestFilesLeaveDescriptorsToConnections(t *testing.T) {
	service := site("web")
	service.Buffer = true
	r := startSites(t, setup{BufferDir: t.TempDir(), Descriptors: 16, quiet: true,
		targets: []target{webBackend(t, "a", describing)}}, service)
	files := fileDescriptors{webParts{r.server}}
	taken := 0
	for ; files.TakeDescriptor() == nil; taken++ {
		defer files.ReleaseDescriptor()
	}
	body := strings.Repeat("x", 1<<20)
	r.browser(t, "HTTP/2.0").do(t, "POST", "/", strings.NewReader(body)).expect(t, 200, body)
	if fault := r.server.Buffers().Fault; taken < 12 || fault == nil {
		t.Errorf("%d files fit, and then the fault is %v", taken, fault)
	}
}

func TestPausedDownloadOutlivesItsBackend(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		video := strings.Repeat("v", 24<<20)
		service := site("web")
		service.Buffer = true
		r := startSites(t, setup{BufferDir: t.TempDir(), targets: []target{webBackend(t, "a", saying(video))}}, service)
		res, err := r.browser(t, proto).open(t, "GET", "/", nil)
		eventually(t, "the place is free", func() bool { return r.slot(t, "a").Connections == 0 })
		if ended, _ := r.server.End(t.Context(), BackendOut, func(c *Connection) bool { return c.Backend == "a" }); len(ended) != 0 {
			t.Errorf("ended %v", ended)
		}
		readAnswer(res, err).expect(t, 200, video)
	})
}
