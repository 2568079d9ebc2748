package warnings

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/backends/health"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestPanicModeIsNamedOnlyIfItCanHelpClients(t *testing.T) {
	const plain = `outage web: no backend can serve: a \(down\)`
	for name, c := range map[string]struct {
		options []string
		answers bool
		want    string
	}{
		"wrong status":  {nil, true, plain + `; .*\(panic mode\).* \| .*`},
		"no answer":     {nil, false, plain + ` \| .*`},
		"strict checks": {[]string{"checks", "strict"}, true, plain + ` \| .*`},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := twoPOPs()
			p.addService("web", ":80", c.options...)
			p.addBackend("a", "web")
			p.verdicts = []route.HealthStatus{{Backend: "a", Down: true}}
			p.apps = map[string]health.App{"web": {Down: []string{"a (down)"}, Answers: c.answers}}
			p.expectKind(t, "backends-down", c.want)
		})
	}
}
