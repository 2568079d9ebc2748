package sites

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// httpPOP is a POP whose service web wants an ordered certificate.
type httpPOP struct {
	*harness.POP
	httpAddr, tlsAddr string
}

// newHTTPPOP returns a POP that has not started. Its authority does not answer.
func newHTTPPOP(t *testing.T, env ...string) httpPOP {
	t.Helper()
	p := httpPOP{harness.NewPOP(t, env...), harness.FreeAddress(t), harness.FreeAddress(t)}
	p.SetEnv("EDGEPROXY_HTTP_ADDR", p.httpAddr)
	p.SetEnv("EDGEPROXY_ACME_DIRECTORY", "https://"+harness.FreeAddress(t)+"/dir")
	return p
}

// startAuthority gives the POP an authority that reaches only its address for plain HTTP.
func (p httpPOP) startAuthority(t *testing.T) *harness.CertAuthority {
	at := netip.MustParseAddrPort(p.httpAddr)
	ca := harness.StartCertAuthority(t, "127.0.0.1", int(at.Port()), 1, at.Addr())
	ca.Configure(p.POP)
	return ca
}

func (p httpPOP) start(t *testing.T) {
	t.Helper()
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--listen", p.tlsAddr, "--mode", "tls-terminate", "--sni", "www.example.com", "--cert", "acme")
}

// redirect sends a PROXY header, which may be nil, and a request. It returns the response's Location.
func (p httpPOP) redirect(header []byte) (string, error) {
	c, err := net.DialTimeout("tcp", p.httpAddr, harness.WaitTimeout)
	if err != nil {
		return "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(harness.WaitTimeout))
	if _, err := fmt.Fprintf(c, "%sPOST /a?b HTTP/1.1\r\nHost: www.example.com\r\n\r\n", header); err != nil {
		return "", err
	}
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", err
	}
	return response.Header.Get("Location"), response.Body.Close()
}

func (p httpPOP) checkRedirect(header []byte) error {
	want := fmt.Sprintf("https://www.example.com:%d/a?b", netip.MustParseAddrPort(p.tlsAddr).Port())
	if to, err := p.redirect(header); to != want {
		return fmt.Errorf("redirected to %q, %v; want %s", to, err, want)
	}
	return nil
}

func (p httpPOP) checkFault(t *testing.T, cause string) error {
	if _, out, _ := p.Run(t, "status"); !harness.ContainsAll(strings.Join(strings.Fields(out), " "), []string{p.httpAddr, cause}) {
		return fmt.Errorf("status does not name %s and %q:\n%s", p.httpAddr, cause, out)
	}
	return nil
}

// TestPort80HasTheRulesOfClients: a redirect needs no PROXY header, and the lists and limits apply to its address.
func TestPort80HasTheRulesOfClients(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p := newHTTPPOP(t, relay, "EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.0/8",
			"EDGEPROXY_DENY_CLIENTS=203.0.113.0/24", "EDGEPROXY_CLIENT_MAX_CONNECTIONS=2")
		p.start(t)
		for _, header := range [][]byte{nil, harness.ProxyHeader(1, "198.51.100.1"), harness.ProxyHeader(2, "198.51.100.2")} {
			if err := p.checkRedirect(header); err != nil {
				t.Errorf("after the header %q: %v", header, err)
			}
		}
		if _, err := p.redirect(harness.ProxyHeader(2, "203.0.113.1")); err == nil {
			t.Error("a denied client is served")
		}
		p.WaitForNoConnections(t)
		for range 3 {
			harness.ClientsOf(p.httpAddr).Connect(t, harness.ProxyHeader(2, "198.51.100.3"))
		}
		p.WaitForEnded(t, "too_many_connections", 1)
		p.Kill(t) // a stop would wait for the silent clients
	})
}

// TestPort80AdmitsTheAuthority: an allow list does not prevent an order.
func TestPort80AdmitsTheAuthority(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := newHTTPPOP(t, "EDGEPROXY_ALLOW_CLIENTS=198.51.100.0/24")
	p.startAuthority(t)
	p.start(t)
	p.ExpectLog(t, "certificate loaded")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if _, err := p.redirect(nil); err == nil {
			return fmt.Errorf("%s serves denied clients after the order", p.httpAddr)
		}
		return nil
	})
}

// TestPort80YieldsToBackendsAndServices: the POP gives the address up, and takes it back afterwards.
func TestPort80YieldsToBackendsAndServices(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := newHTTPPOP(t)
	p.start(t)
	redirects := func() error { return p.checkRedirect(nil) }
	harness.Eventually(t, harness.WaitTimeout, redirects)

	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "sa", "--addr", p.httpAddr)
	harness.WaitForNoListener(t, p.httpAddr)
	p.WaitFor(t, func() error { return p.checkFault(t, "backend web-1") })
	p.MustRun(t, "backend", "remove", "web-1")
	harness.Eventually(t, harness.WaitTimeout, redirects)

	p.SQL(t, harness.InsertSQL(harness.StartBackend(t, "plain-1", "sa").Row().WithApp("plain")))
	p.MustRun(t, "service", "add", "plain", "--listen", p.httpAddr)
	harness.Eventually(t, harness.WaitTimeout, func() error { return harness.ClientsOf(p.httpAddr).CheckBackend("", "plain-1") })
	p.MustRun(t, "service", "remove", "plain")
	harness.Eventually(t, harness.WaitTimeout, redirects)
}

// TestPort80OfAnotherProgram: status names the conflict, and the program can restart.
func TestPort80OfAnotherProgram(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	p := newHTTPPOP(t)
	other, err := net.Listen("tcp", p.httpAddr)
	if err != nil {
		t.Fatal(err)
	}
	const conflict = "in use by another program"
	earliest := time.Now().Add(5 * time.Second) // the POP waits so long after its last failed attempt
	p.start(t)
	p.WaitFor(t, func() error { return p.checkFault(t, conflict) })
	other.Close()
	p.MustRun(t, "service", "set", "web", "--max-connections", "10") // the POP tries its addresses at once
	mustPause := func() bool { return needs.IsTimed(t) || time.Now().Before(earliest) }
	if err := p.checkFault(t, conflict); err != nil && mustPause() {
		t.Error(err)
	}
	isFree := func() error { return harness.ClientsOf(p.httpAddr).CheckConnectRefused() }
	if err := harness.WaitFor(time.Second, isFree); err != nil && mustPause() {
		t.Error(err)
	}
	p.WaitFor(t, func() error { return p.checkRedirect(nil) })
	if early := time.Until(earliest); early > 0 {
		t.Errorf("the POP has taken the address %s too early", early)
	}
}

// TestPort80InAnUpgrade: no request fails while the new process takes over.
func TestPort80InAnUpgrade(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p := newHTTPPOP(t, relay)
		p.start(t)
		var client sync.WaitGroup
		defer client.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		client.Go(func() {
			for harness.WaitUntil(ctx, time.Now().Add(time.Millisecond)) {
				if err := p.checkRedirect(nil); err != nil {
					t.Error(err)
					return
				}
			}
		})
		p.Upgrade(t)
		if err := p.AdoptNewProcess(t); err != nil { // it waits for the end of the old one
			t.Fatal(err)
		}
	})
}
