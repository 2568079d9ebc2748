package clustertests

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestMaintenanceIsNeitherWellNorAFailure(t *testing.T) {
	t.Parallel()
	s := planShop(t, 1)
	s.open(t)
	p := s.POPs[0]
	mustRunAt(t, p, "service set web --maintenance")
	expectOutput(t, p, "status", "In maintenance: web.")
	postTo(t, p, "/closed-site")
	mustRunAt(t, p, "service set web --maintenance=false")
	expectOutput(t, p, "status", "All is well")
	mustRunAt(t, p, "route set web /by-route --status 503")
	postTo(t, p, "/by-route")
	postTo(t, p, "/checkout")
	p.Stop(t) // only stored requests remain
	p.Start(t)

	expectOutput(t, p, "requests --status 503", "/closed-site")
	expectOutput(t, p, "requests --failed", "/checkout", "/by-route")
	if out := p.MustRun(t, "requests", "--failed"); strings.Contains(out, "/closed") {
		t.Errorf("answers of maintenance are failures:\n%s", out)
	}
}

func TestSiteWithoutACertificateIsAdvisedToOrderOne(t *testing.T) {
	t.Parallel()
	for _, dir := range []string{"", t.TempDir()} {
		p := harness.StartPOP(t, nil, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_CERT_DIR="+dir)
		for host, want := range map[string]bool{"example.com": true, "*": false} {
			code, _, errs := p.Run(t, "service", "set", "web", "--website", "--host", host, "--listen", harness.FreeAddress(t))
			if code != 0 || strings.Contains(errs, "--cert acme") != want {
				t.Errorf("cert_dir %q, host %s: exit code %d: %s", dir, host, code, errs)
			}
		}
	}
}
