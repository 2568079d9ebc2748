package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// site returns a service with TLS that speaks HTTP. Its host is APP.example.
func site(app string) mesh.Service {
	return mesh.Service{App: app, Mode: mesh.TLSTerminate, SNI: []string{app + ".example"}, Cert: mesh.SourceSelfSigned, HTTP: mesh.HTTP1}
}

// plainSite is the service of the app web, without TLS.
var plainSite = mesh.Service{App: "web", Mode: mesh.TCP, HTTP: mesh.HTTP1}

// webBackend starts a backend of the app web. It speaks HTTP/1.1 and h2c.
func webBackend(t testing.TB, id string, handler http.HandlerFunc) target {
	ln := listen(t)
	server := &http.Server{Handler: handler, DisableGeneralOptionsHandler: true, MaxHeaderValueCount: math.MaxInt, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
	return target{id: id, app: "web", addr: ln.Addr().(*net.TCPAddr).AddrPort()}
}

// saying returns a handler that answers with a text.
func saying(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
}

// deadBackend returns a backend of the app web that refuses connections.
func deadBackend(t testing.TB, id string) target {
	ln := listen(t)
	ln.Close()
	return target{id: id, app: "web", addr: ln.Addr().(*net.TCPAddr).AddrPort()}
}

// at returns the backend in the region of this rank.
func (tg target) at(rank int) target {
	tg.rank = rank
	return tg
}

// webRelay is a relay with services that speak HTTP.
type webRelay struct {
	*relay
	server *Server
}

func startSites(t testing.TB, s setup, services ...mesh.Service) webRelay {
	t.Helper()
	return startSitesWith(t, implementations[1], s, services...)
}

func startSitesWith(t testing.TB, impl implementation, s setup, services ...mesh.Service) webRelay {
	t.Helper()
	s.port = NewPort()
	s.HeaderTimeout = patience
	r := start(t, impl.make, s)
	server := r.relayUnderTest.(counting).Server
	server.Set(s.port, services...)
	return webRelay{r, server}
}

// browser is an HTTPS client of a relay. All its connections ask for web.example, whatever the host of a request.
type browser struct{ transport *http.Transport }

func (r webRelay) browser(t testing.TB, proto string) browser {
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, Protocols: new(http.Protocols), DisableCompression: true, ExpectContinueTimeout: patience,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, r.addr.String())
		},
	}
	transport.Protocols.SetHTTP1(proto == "HTTP/1.1")
	transport.Protocols.SetHTTP2(proto == "HTTP/2.0")
	t.Cleanup(transport.CloseIdleConnections)
	return browser{transport}
}

// eachProto runs a test with a client of each version of HTTP.
func eachProto(t *testing.T, test func(t *testing.T, proto string)) {
	for _, proto := range []string{"HTTP/1.1", "HTTP/2.0"} {
		t.Run(proto[5:], func(t *testing.T) { t.Parallel(); test(t, proto) })
	}
}

// open sends a request and returns when its answer begins. headers are names and values.
func (b browser) open(t testing.TB, method, path string, body io.Reader, headers ...string) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, method, "https://web.example"+path, body)
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(headers); i += 2 {
		if headers[i] == "Host" {
			req.Host = headers[i+1]
		} else {
			req.Header[headers[i]] = append(req.Header[headers[i]], headers[i+1])
		}
	}
	return b.transport.RoundTrip(req)
}

// answer is a complete answer. Its status is 0 if the request has failed, and the text is then the error.
type answer struct {
	status int
	text   string
	header http.Header
}

func readAnswer(res *http.Response, err error) answer {
	if err != nil {
		return answer{text: err.Error()}
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return answer{text: err.Error()}
	}
	return answer{res.StatusCode, string(text), res.Header}
}

func (b browser) do(t testing.TB, method, path string, body io.Reader, headers ...string) answer {
	return readAnswer(b.open(t, method, path, body, headers...))
}

func (b browser) get(t testing.TB, path string, headers ...string) answer {
	return b.do(t, http.MethodGet, path, nil, headers...)
}

// expect checks the status, and that the text contains part.
func (a answer) expect(t testing.TB, status int, part string) answer {
	t.Helper()
	if a.status != status || !strings.Contains(a.text, part) {
		t.Fatalf("answer %d %.300q, want %d with %.300q", a.status, a.text, status, part)
	}
	return a
}

// sendRaw sends text with CR LF for each LF over a new connection without TLS, and reads one answer.
func sendRaw(t testing.TB, addr netip.AddrPort, text string) answer {
	t.Helper()
	c := dial(t, addr)
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(c, strings.ReplaceAll(text, "\n", "\r\n")) // the answer may come before the end
	return readAnswer(http.ReadResponse(bufio.NewReader(c), nil))
}

// unsized hides the length of a body.
func unsized(text string) io.Reader { return io.MultiReader(strings.NewReader(text)) }
