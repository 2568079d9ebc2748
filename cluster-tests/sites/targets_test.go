package sites

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestRoutesThatCutOffATCPServiceAreNamed(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, _ := startRoutedSite(t)
	const cause = "app web has routes, which the service raw would skip"
	_, _, errs := p.Run(t, "service", "add", "raw", "--listen", harness.FreeAddress(t), "--to", "web")
	harness.ExpectWords(t, errs, "are not served: "+cause)
	harness.ExpectWords(t, fmt.Sprint(p.Status(t).Warnings), "clients of the service raw are not served: "+cause)
	_, out, _ := p.Run(t, "explain", "192.0.2.1", "--app", "raw", "--json")
	harness.ExpectWords(t, out, "cannot be served. ", cause)

	p.MustRun(t, "service", "set", "raw", "--fallback", "api")
	harness.ExpectWords(t, p.MustRun(t, "explain", "192.0.2.1", "--app", "raw", "--json"), cause+", so api serves the client")
}

func TestMaintenanceBehindATargetIsNoOutage(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, _ := startRoutedSite(t)
	p.MustRun(t, "backend", "add", "blue-1", "--app", "blue", "--region", "eu", "--addr", harness.StartWebApp(t, "blue-1", nil))
	p.MustRun(t, "service", "set", "api", "--to", "blue")
	p.MustRun(t, "service", "add", "blue", "--routed", "--http", "--maintenance")
	if warnings := fmt.Sprint(p.Status(t).Warnings); strings.Contains(warnings, "are not served") {
		t.Error(warnings)
	}
}
