package warnings

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

func TestEjectionTurnsAFailingBackendIntoARisk(t *testing.T) {
	for want, reason := range map[string]outlier.Reason{
		"responded with status 502 to the POP's own GET /, which b passed":                {Outcome: outcome.ServerError, Status: 502},
		"did not respond in time to the POP's own GET /health, which b passed":            {Outcome: outcome.Timeout, Path: "/health"},
		"closed the connection without a response to the POP's own GET /, which b passed": {Outcome: outcome.Closed},
	} {
		us, _ := twoPOPs()
		causes["backend-fails"](us)
		us.apps = map[string]monitor.App{"web": {Serving: 1, Down: []string{"a (ejected)"}}}
		us.facts.Outliers = []*outlier.Ejection{{Backend: &mesh.Backend{ID: "a", App: "web"}, Witness: "b", Reason: reason}}
		if got := us.list(); len(got) != 1 || got[0].Severity != risk || !strings.Contains(got[0].Text, "the backend a is ejected: it "+want) {
			t.Errorf("%+v, want one risk with %q", got, want)
		}
	}
}
