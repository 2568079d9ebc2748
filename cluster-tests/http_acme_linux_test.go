package clustertests

import (
	"net/netip"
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
