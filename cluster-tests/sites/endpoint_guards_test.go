package sites

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestOnlyAllowedSocketsAreUsed(t *testing.T) {
	needs.Declare(t, needs.Time)
	dir, settings := socketDir(t), t.TempDir()+"/edgeproxy.yaml"
	harness.Overwrite(t, settings, []byte("socket_roots: off\n"))
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_CONFIG="+settings, "EDGEPROXY_BACKEND_WAIT_SECS=0", harness.WithDNS).POPs[0]
	ln, address := listenAtSocket(t, dir)
	serveHTTP(t, ln, describeRequest)
	harness.MustRunAt(t, p, "service add web --http --mode tcp --reuse never")
	harness.ExpectExit(t, p, "backend add web-1 --app web "+address, 2, "--addr", "socket_roots")
	harness.Overwrite(t, dir+"/mesh.yaml", fmt.Appendf(nil, `backends: {web-1: {app: web, addr: "unix:%s"}}`, ln.Addr()))
	harness.ExpectExit(t, p, "apply "+dir+"/mesh.yaml", 2, "line 1", "socket_roots")
	harness.ExpectOutput(t, p, "backend add web-1 --app web --force "+address, "cannot connect", "socket_roots", ", down", "--buffer")
	waitForStatus(t, p, "/", http.StatusServiceUnavailable)

	harness.Overwrite(t, settings, []byte("socket_roots: "+dir+"\n"))
	p.Reload(t, "configuration reloaded")
	waitForPage(t, p, "/", "got HTTP/1.1")
	harness.ExpectOutput(t, p, "backend set web-1 "+address, "note: connected to unix:")
	harness.ExpectOutput(t, p, "backend add late --app late --addr unix:"+dir+"/late", "does not exist; start the app")
	for _, l := range []harness.Lookup{{Name: "web.internal", Qtype: "A"}, {Name: "web-1.backends.internal", Qtype: "A"}, {Name: "_web._tcp.internal", Qtype: "SRV"}} {
		if answer := p.MustQueryDNS(t, l).Answer; len(answer) > 0 {
			t.Errorf("DNS names a socket: %v", answer)
		}
	}
	for _, addr := range []string{"unix:" + ln.Addr().String(), "https://127.0.0.1:1"} {
		err := p.Change("POST", "register", `{"id": "agent", "app": "web", "addr": "`+addr+`"}`)
		harness.ExpectWords(t, fmt.Sprint(err), "only an operator")
	}

	harness.Overwrite(t, settings, []byte("socket_roots: off\n"))
	p.Reload(t, "configuration reloaded")
	waitForStatus(t, p, "/", http.StatusServiceUnavailable)
}

func TestTLSBackendHasOneNameAndNeedsTrust(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_BACKEND_WAIT_SECS=0", harness.LongConnectTimeout).POPs[0]
	ln, address := listenWithTLS(t, "")
	serveHTTP(t, ln, describeRequest)
	harness.MustRunAt(t, p, "service add web --http --mode tcp --keep-alive 60s")
	harness.MustRunAt(t, p, "route set web /shop --to web --strip")
	p.MustRun(t, "route", "set", "web", "/other", "--request-header", "Host: other.example.net")
	harness.ExpectOutput(t, p, "backend add web-1 --app web --health-check off "+address, "valid for "+originName)
	waitForPage(t, p, "/other", "at other.example.net")
	for location, want := range map[string]string{
		"https://" + originName:                                               "http://localhost/shop/",
		"https://" + originName + "/shop?a":                                   "http://localhost/shop?a",
		"//ORIGIN.example.net/a?b":                                            "http://localhost/shop/a?b",
		"https://" + originName + "/shop/a":                                   "http://localhost/shop/a",
		fmt.Sprintf("https://%s:%d/a", originName, harness.AddrOf(ln).Port()): "http://localhost/shop/a",
		"https://" + originName + ":1/a":                                      "",
		"https://" + originName + "@example.org/":                             "",
		"/a?next=https://" + originName + "/":                                 "",
	} {
		waitForPage(t, p, "/shop/?to="+url.QueryEscape(location), " "+cmp.Or(want, location)+" got")
	}
	for _, version := range []string{"--http", "--http=h2c"} { // a pooled connection must not outlive its trust
		p.MustRun(t, "service", "set", "web", "--mode", "tcp", version)
		harness.ExpectOutput(t, p, "backend set web-1 --trust any --tls-name=", "not verified")
		waitForPage(t, p, "/", "at localhost")
		harness.ExpectOutput(t, p, "backend set web-1 --trust=", "unknown certificate", "sha256:")
		if got := openPath(t.Context(), p, "/"); got != http.StatusServiceUnavailable {
			t.Errorf("with %s, an unknown certificate gives the status %d", version, got)
		}
	}
}

// TestTLSBackendGetsNoPlainText: the server has no TLS, so it would respond to a request or a check in plain text.
func TestTLSBackendGetsNoPlainText(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_BACKEND_WAIT_SECS=0", "EDGEPROXY_HEALTH_CHECK=http interval=200ms").POPs[0]
	addr := harness.StartWebApp(t, "web-1", func(_ http.ResponseWriter, r *http.Request) { t.Errorf("plain text from %s", r.UserAgent()) })
	harness.MustRunAt(t, p, "service add web --http --mode tcp --early-data")
	harness.ExpectOutput(t, p, "backend add web-1 --app web --pop= --addr https://"+addr, "does not speak TLS")
	waitForStatus(t, p, "/", http.StatusServiceUnavailable)
}

func TestRegisteredBackendGetsNoTLS(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, b := harness.StartPOP(t, nil, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8"), harness.StartBackend(t, "web-1", "sa")
	p.Register(t, b, "")
	harness.ExpectExit(t, p, fmt.Sprint("backend set web-1 --addr https://", b.Addr), 2, "an agent registers")
}
