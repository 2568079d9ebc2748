package clustertests

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// The authority reaches only port 80, at which the app gets all other requests.
func TestHTTPServiceGetsItsCertificate(t *testing.T) {
	t.Parallel()
	secure, plain := harness.FreeAddress(t), netip.MustParseAddrPort(harness.FreeAddress(t))
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain.String())
	authority := harness.StartCertAuthority(t, "127.0.0.1", int(plain.Port()), 1, plain.Addr())
	authority.Configure(p)
	p.Start(t)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startWebApp(t, "web-1", nil))
	p.MustRun(t, "service", "add", "web", "--http", "--host", "www.example.com", "--cert", "acme", "--plain", "serve", "--listen", secure)
	p.WaitFor(t, func() error {
		_, err := authority.CertSerial(secure, "www.example.com")
		return err
	})
	newVisitor(t, secure, true).expect(t, "https://www.example.com/", "", "HTTP/2.0 200", "web-1")
	newVisitor(t, plain.String(), false).expect(t, "http://www.example.com/", "", "200", "web-1")
}

// startCDN returns the address of a server that fetches every request from origin by HTTPS, as a CDN does after
// its redirect.
func startCDN(t *testing.T, origin string) netip.AddrPort {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, origin)
		}}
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
	harness.SkipUnlessEnabled(t, "long")
	for name, flags := range map[string][]string{"HTTP": {"--http", "--maintenance"}, "bytes": {"--mode", "tls-terminate"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			secure := harness.FreeAddress(t)
			p, cdn := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+harness.FreeAddress(t)), startCDN(t, secure)
			authority := harness.StartCertAuthority(t, "127.0.0.1", int(cdn.Port()), 1, cdn.Addr())
			authority.Configure(p)
			p.Start(t)
			p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startWebApp(t, "web-1", nil))
			p.MustRun(t, append([]string{"service", "add", "web", "--sni", "www.example.com", "--cert", "acme", "--listen", secure}, flags...)...)
			p.WaitFor(t, func() error {
				_, err := authority.CertSerial(secure, "www.example.com")
				return err
			})
			p.MustRun(t, "cert", "renew", "web")
			p.MustRun(t, "service", "set", "web", "--maintenance=false")
			newVisitor(t, secure, false).expect(t, "https://www.example.com/.well-known/acme-challenge/of-the-app", "", "200", "web-1")
		})
	}
}

func TestRightNameBehindWrongNames(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long")
	t.Parallel()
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
	p.WaitFor(t, func() error {
		_, err := authority.CertSerial(secure, "www.example.com")
		return err
	})
}

func TestCertificateTakes100Names(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long")
	t.Parallel()
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_ACME_DIRECTORY=https://"+harness.RefusingAddr(t).String())
	p.Start(t)
	names := func(n int) string {
		list := []string{"*", "covered.example.org", "*.example.org"}
		for i := range n - 1 {
			list = append(list, fmt.Sprint("n", i, ".example.com"))
		}
		return strings.Join(list, ",")
	}
	refused := func(args ...string) {
		t.Helper()
		if code, _, errs := p.Run(t, args...); code == 0 || !strings.Contains(errs, "takes 100") {
			t.Errorf("%.3s: exit code %d, %s", args, code, errs)
		}
	}
	listen, file := harness.FreeAddress(t), t.TempDir()+"/web.yaml"
	harness.Overwrite(t, file, fmt.Appendf(nil, "services:\n  web: {listen: %q, mode: tls-terminate, sni: %q, cert: acme}\n", listen, names(101)))
	refused("apply", file)
	refused("service", "add", "web", "--http", "--cert", "acme", "--listen", listen, "--host", names(101))
	p.MustRun(t, "service", "add", "web", "--http", "--cert", "acme", "--listen", listen, "--host", names(100))
	refused("service", "set", "web", "--host", names(101))
	p.MustRun(t, "service", "set", "web", "--host", names(103), "--force")
	p.MustRun(t, "service", "set", "web", "--host", names(102))
	p.WaitFor(t, func() error {
		if _, out, _ := p.Run(t, "status"); !strings.Contains(out, "service web has 102 names") {
			return fmt.Errorf("status: %s", out)
		}
		return nil
	})
}
