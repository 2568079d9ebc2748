//go:build slow

package regions

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	statusOK = "HTTP/1.1 200 OK\r\n"
	chunked  = statusOK + "Transfer-Encoding: chunked\r\n\r\n"
)

// largeBody needs many packets, and more than one buffer of a POP.
var largeBody = strings.Repeat("0123456789abcdef", 16<<10)

// respondRaw makes the backends write text for a request such as "GET /path". Then they call end with the connection.
func (a *app) respondRaw(request, text string, end func(*net.TCPConn)) {
	a.HandleFunc(request, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			a.t.Error(err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, text) // the client notices a failure
		end(conn.(*net.TCPConn))
	})
}

func closeConn(c *net.TCPConn) { c.Close() }

// rawResponse is what a backend writes for a request, and what the client must get.
type rawResponse struct {
	request, text string
	status        int
	body          string
}

// framedResponses show by themselves where they end.
var framedResponses = []rawResponse{
	{"GET /length", statusOK + "Content-Length: 5\r\n\r\nhello", 200, "hello"},
	{"GET /empty", statusOK + "Content-Length: 0\r\n\r\n", 200, ""},
	{"GET /chunks", chunked + "2\r\nhe\r\n3;x=y\r\nllo\r\n0\r\n\r\n", 200, "hello"},
	{"GET /trailer", chunked + "5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n", 200, "hello"},
	{"HEAD /head", statusOK + "Content-Length: 5\r\n\r\n", 200, ""},
	{"HEAD /head-of-chunks", chunked, 200, ""},
	{"GET /204", "HTTP/1.1 204 No Content\r\n\r\n", 204, ""},
	{"GET /304", "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", 304, ""},
	{"GET /103", "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n" + statusOK + "Content-Length: 5\r\n\r\nhello", 200, "hello"},
}

// keepOpen ignores "Connection: close" until the test ends.
func (a *app) keepOpen(*net.TCPConn) { <-a.t.Context().Done() }

// responsesArriveWhole sends each kind of response through the only slot.
func responsesArriveWhole(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "--queue-timeout 20s") // shorter than the time for which a cancelled request keeps its slot
	expect := func(c rawResponse, end func(*net.TCPConn)) {
		a.respondRaw(c.request, c.text, end)
		r := a.askFar(c.request)
		if r.status != c.status || r.body != c.body {
			t.Fatalf("%s, or the slot of the request before it: %s", c.request, r)
		}
		a.expectGuest(r)
	}
	for _, c := range framedResponses {
		expect(c, a.keepOpen)
	}
	expect(rawResponse{"GET /large", fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", statusOK, len(largeBody), largeBody), 200, largeBody}, a.keepOpen)
	expect(rawResponse{"GET /close", statusOK + "\r\n" + largeBody, 200, largeBody}, closeConn)
	a.send(m.homes[0]).expectOK()
}

// TestHomeFreesTheSlotOfACompleteResponse: guests fill a backend that never closes a connection. Their responses do not
// reach the sender, so only the home can notice their ends. Its own requests then get all slots.
func TestHomeFreesTheSlotOfACompleteResponse(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := startMesh(t, 1)
	a := m.addApp(t, "--queue-timeout 10s")
	a.addWorker(fmt.Sprint("--hard ", len(framedResponses)))
	a.awaitGuests()
	conns := make(chan *net.TCPConn, len(framedResponses))
	texts := map[*net.TCPConn]string{}
	for _, c := range framedResponses {
		a.respondRaw(c.request, "", func(conn *net.TCPConn) { conns <- conn; a.keepOpen(conn) })
		go a.askFar(c.request)
		harness.Eventually(t, harness.WaitTimeout, func() error { return errorUnless(len(conns) > 0, c.request+" has reached no backend") })
		conn := <-conns
		if m.popAt(conn.RemoteAddr().String()) == m.sender {
			t.Fatalf("%s is no guest", c.request)
		}
		texts[conn] = c.text
	}

	m.setSilent(true)
	defer m.setSilent(false)
	for conn, text := range texts {
		if _, err := io.WriteString(conn, text); err != nil {
			t.Fatal(err)
		}
	}
	for range framedResponses {
		a.occupyFrom(m.homes[0])
	}
}

func cutOffResponseIsNotComplete(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "--queue-timeout 20s")
	for _, c := range []struct {
		request, response string
		end               func(*net.TCPConn)
	}{
		{"GET /header", statusOK + "Content-Le", closeConn},
		{"GET /length", statusOK + "Content-Length: 6\r\n\r\nhello", closeConn},
		{"GET /chunks", chunked + "5\r\nhello\r\n", closeConn},
		{"GET /reset", statusOK + "\r\nhello", harness.ResetConn},
	} {
		a.respondRaw(c.request, c.response, c.end)
		if r := a.askFar(c.request); r.err == nil && r.status != http.StatusBadGateway {
			t.Errorf("%s: want an error or the status 502: %s", c.request, r)
		}
		a.awaitGuests()
	}
}

func servedByGunicorn(t *testing.T, m *farMesh) {
	needs.Check(t, needs.Debian("gunicorn"))
	addr := m.network.Host + ":8001"
	m.expectServedBy(t, addr, "gunicorn", "--bind", addr, "--chdir", "testdata", "pages:wsgi")
}

func servedByUvicorn(t *testing.T, m *farMesh) {
	needs.Check(t, needs.Debian("uvicorn"))
	host, port := m.network.Host, "8002"
	m.expectServedBy(t, host+":"+port, "uvicorn", "--host", host, "--port", port, "--lifespan", "off", "--app-dir", "testdata", "pages:asgi")
}

func servedByNginx(t *testing.T, m *farMesh) {
	needs.Check(t, needs.Debian("nginx-light"))
	const config = `daemon off; master_process off; pid %[1]s/pid; events {}
		http { access_log off; server { listen %[2]s; root %[1]s;
			location = / { return 200 hello; }
			location = /echo { return 200 order; }
			location = /large { ssi on; ssi_types *; } # it sends chunks
		} }`
	addr, dir := m.network.Host+":8003", t.TempDir()
	harness.Overwrite(t, filepath.Join(dir, "large"), []byte(largeBody))
	harness.Overwrite(t, filepath.Join(dir, "conf"), fmt.Appendf(nil, config, dir, addr))
	m.expectServedBy(t, addr, "nginx", "-e", "stderr", "-c", filepath.Join(dir, "conf"))
}

// expectServedBy starts a server with the pages of testdata/pages.py, and sends it guests through one slot.
func (m *farMesh) expectServedBy(t *testing.T, addr string, command ...string) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1")
	harness.StartServer(t, cmd)
	harness.WaitForListener(t, addr)
	a := m.addApp(t, "")
	a.addBackend(addr, "--hard 1")
	a.awaitGuests()
	for request, want := range map[string]string{"GET /": "hello", "HEAD /": "", "POST /echo": "order", "GET /large": largeBody} {
		r := a.askFar(request)
		if !r.isOK() || r.body != want {
			t.Fatalf("%s: %s", request, r)
		}
		a.expectGuest(r)
	}
}
