package sites

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestMaintenanceIsNeitherWellNorAFailure(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.PlanShop(t, 1)
	s.Open(t)
	p := s.POPs[0]
	harness.MustRunAt(t, p, "service set web --maintenance")
	harness.ExpectOutput(t, p, "status", "In maintenance: web.")
	harness.PostTo(t, p, "/closed-site")
	harness.MustRunAt(t, p, "service set web --maintenance=false")
	harness.ExpectOutput(t, p, "status", "All is well")
	harness.MustRunAt(t, p, "route set web /by-route --status 503")
	harness.PostTo(t, p, "/by-route")
	harness.PostTo(t, p, "/checkout")
	p.Stop(t) // only stored requests remain
	p.Start(t)

	harness.ExpectOutput(t, p, "requests --status 503", "/closed-site")
	harness.ExpectOutput(t, p, "requests --failed", "/checkout", "/by-route")
	if out := p.MustRun(t, "requests", "--failed"); strings.Contains(out, "/closed") {
		t.Errorf("answers of maintenance are failures:\n%s", out)
	}
}

func TestSiteWithoutACertificateIsAdvisedToOrderOne(t *testing.T) {
	needs.Declare(t, needs.Time)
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
