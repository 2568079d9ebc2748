package sites

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// The authority reaches only port 80, at which the app gets all other requests.
func TestHTTPServiceGetsItsCertificate(t *testing.T) {
	needs.Declare(t, needs.Time)
	secure, plain := harness.FreeAddress(t), netip.MustParseAddrPort(harness.FreeAddress(t))
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain.String())
	authority := harness.StartCertAuthority(t, "127.0.0.1", int(plain.Port()), 1, plain.Addr())
	authority.Configure(p)
	p.Start(t)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", nil))
	p.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "acme", "--plain", "serve", "--listen", secure)
	waitForCertificate(t, authority, secure, "www.example.com")
	harness.NewVisitor(t, secure, true).Expect(t, "https://www.example.com/", "", "HTTP/2.0 200", "web-1")
	harness.NewVisitor(t, plain.String(), false).Expect(t, "http://www.example.com/", "", "200", "web-1")
	harness.NewVisitor(t, plain.String(), false).Expect(t, "http://www.example.com/.well-known/acme-challenge/of-certbot", "", "200", "web-1")
}

func TestWaitForTheFirstCertificateIsNoOutage(t *testing.T) {
	needs.Declare(t, needs.Time)
	secure, plain := harness.FreeAddress(t), netip.MustParseAddrPort(harness.FreeAddress(t))
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain.String(), harness.NoHealthChecks)
	var inDNS atomic.Bool
	authority := &harness.CertAuthority{A: func(string) []netip.Addr {
		if !inDNS.Load() {
			return nil
		}
		return []netip.Addr{plain.Addr()}
	}}
	authority.StartFor(t, "127.0.0.1", int(plain.Port()), 1)
	authority.Configure(p)
	p.Start(t)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", nil))
	p.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "acme", "--listen", secure)
	harness.WaitForWarning(t, p, true, "no certificate for www.example.com: the order has failed")
	harness.ExpectExit(t, p, "status --fail-on outage --app web", 0)
	harness.ExpectExit(t, p, "status --fail-on risk --app web", 3)

	inDNS.Store(true)
	p.WaitFor(t, func() error { return p.RunCommand("cert", "renew", "web") })
	harness.WaitForWarning(t, p, false, "no certificate")
}

// startCDN returns the address of a server that fetches every request from origin by HTTPS, as a CDN does after
// its redirect.
func startCDN(t *testing.T, origin string) netip.AddrPort {
	transport := harness.NewVisitor(t, origin, false).Transport
	transport.DisableKeepAlives = true
	ln := harness.Listen(t)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, err := (&http.Client{Transport: transport}).Get("https://" + r.Host + r.URL.Path)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer answer.Body.Close()
		w.WriteHeader(answer.StatusCode)
		_, _ = io.Copy(w, answer.Body) // if it fails, so does the order
	})}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
	return harness.AddrOf(ln)
}

// The authority reaches only the service's own port, for the first certificate and for its renewal.
func TestCertificateBehindCDN(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, flags := range map[string][]string{"HTTP": {"--http", "--maintenance"}, "bytes": {"--mode", "tls-terminate"}} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			secure := harness.FreeAddress(t)
			p, cdn := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+harness.FreeAddress(t)), startCDN(t, secure)
			authority := harness.StartCertAuthority(t, "127.0.0.1", int(cdn.Port()), 1, cdn.Addr())
			authority.Configure(p)
			p.Start(t)
			p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", nil))
			p.MustRun(t, append([]string{"service", "add", "web", "--sni", "www.example.com", "--cert", "acme", "--listen", secure}, flags...)...)
			waitForCertificate(t, authority, secure, "www.example.com")
			p.MustRun(t, "cert", "renew", "web")
			p.MustRun(t, "service", "set", "web", "--maintenance=false")
			harness.NewVisitor(t, secure, false).Expect(t, "https://www.example.com/.well-known/acme-challenge/of-the-app", "", "200", "web-1")
		})
	}
}

// The authority asks at port 80 of a POP that does not have the token yet. Its redirect leads to a POP that has it.
func TestOrderPassesAPOPWithoutItsToken(t *testing.T) {
	needs.Declare(t, needs.Time)
	plain, lateSecure := netip.MustParseAddrPort(harness.FreeAddress(t)), netip.MustParseAddrPort(harness.FreeAddress(t))
	secure := netip.AddrPortFrom(plain.Addr(), lateSecure.Port()).String()
	p, late := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+harness.FreeAddress(t)), harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain.String())
	authority := harness.StartCertAuthority(t, "127.0.0.1", int(plain.Port()), 1, plain.Addr())
	authority.Configure(p)
	p.Start(t)
	late.Start(t)
	late.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "self-signed", "--listen", lateSecure.String())
	harness.WaitForListener(t, plain.String())
	p.MustRun(t, "service", "add", "web", "--http", "--maintenance", "--host", "www.example.com", "--cert", "acme", "--listen", secure)
	waitForCertificate(t, authority, secure, "www.example.com")
}

func TestRightNameBehindWrongNames(t *testing.T) {
	needs.Declare(t, needs.Time)
	secure, plain := harness.FreeAddress(t), netip.MustParseAddrPort(harness.FreeAddress(t))
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain.String())
	authority := &harness.CertAuthority{A: func(name string) []netip.Addr {
		return map[string][]netip.Addr{"www.example.com.": {plain.Addr()}}[name]
	}}
	authority.StartFor(t, "127.0.0.1", int(plain.Port()), 1)
	authority.Configure(p)
	p.Start(t)
	sites, file := "services:\n", t.TempDir()+"/sites.yaml"
	for i := range 200 {
		sites += fmt.Sprintf("  site%d: {listen: %q, mode: tls-terminate, sni: site%[1]d.example.com, cert: acme}\n", i, secure)
	}
	harness.Overwrite(t, file, []byte(sites))
	p.MustRun(t, "apply", file)
	p.ExpectLog(t, "ordering a certificate")
	p.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "acme", "--listen", secure)
	waitForCertificate(t, authority, secure, "www.example.com")
}

func TestCertificateTakes100Names(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_ACME_DIRECTORY=https://"+harness.RefusingAddr(t).String())
	p.Start(t)
	names := func(n int) string {
		list := []string{"*", "covered.example.org", "*.example.org"}
		for i := range n - 1 {
			list = append(list, fmt.Sprint("n", i, ".example.com"))
		}
		return strings.Join(list, ",")
	}
	listen, file := harness.FreeAddress(t), t.TempDir()+"/web.yaml"
	harness.Overwrite(t, file, fmt.Appendf(nil, "services:\n  web: {listen: %q, mode: tls-terminate, sni: %q, cert: acme}\n", listen, names(101)))
	expectRefusal(t, p, "apply "+file, "takes 100")
	expectRefusal(t, p, "service add web --http --cert acme --listen "+listen+" --host "+names(101), "takes 100")
	p.MustRun(t, "service", "add", "web", "--http", "--cert", "acme", "--listen", listen, "--host", names(100))
	expectRefusal(t, p, "service set web --host "+names(101), "takes 100")
	p.MustRun(t, "service", "set", "web", "--host", names(103), "--force")
	p.MustRun(t, "service", "set", "web", "--host", names(102))
	waitForOutput(t, p, "status", "service web has 102 names")
}
