package sites

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestPOPSaysWhyABalancerGets502AtPort80(t *testing.T) {
	needs.Declare(t, needs.Time)
	plain := harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR="+plain, "EDGEPROXY_PROXY_PROTOCOL=on", "EDGEPROXY_TRUSTED_PROXIES=127.0.0.0/8")
	p.Start(t)
	harness.MustRunAt(t, p, "service add web --http --host www.example.com --cert self-signed --plain serve --listen %s", harness.FreeAddress(t))
	harness.MustRunAt(t, p, "backend add web-1 --app web --region eu --addr %s", harness.StartWebApp(t, "web-1", nil))

	harness.NewVisitor(t, plain, false).Expect(t, "http://www.example.com/", "", "502", "PROXY header")
	harness.WaitForWarning(t, p, true, "web: requests from 127.", "no PROXY header")
	harness.ExpectOutput(t, p, "requests --failed --json", "must send a PROXY header")
	for client, want := range map[string]bool{"127.0.0.1": true, "203.0.113.7": false} {
		if out := p.MustRun(t, "explain", client, "--url", "http://www.example.com/"); strings.Contains(out, "trusted_proxies") != want {
			t.Errorf("explain %s:\n%s", client, out)
		}
	}
}

func TestPOPSaysWhatAnAppDoesNotLearnFromARelay(t *testing.T) {
	needs.Declare(t, needs.Time)
	addr := harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off")
	p.Start(t)
	harness.MustRunAt(t, p, "service add web --http --mode tcp --listen %s", addr)
	harness.MustRunAt(t, p, "backend add web-1 --app web --region eu --addr %s", harness.StartWebApp(t, "web-1", nil))
	harness.MustRunAt(t, p, "service add wiki --http --host wiki.example.com --cert self-signed --listen %s", harness.FreeAddress(t))
	harness.MustRunAt(t, p, "route set wiki / --to web --forward-auth web/check --copy-headers X-User")

	harness.NewVisitor(t, addr, false).Expect(t, "http://localhost/", "", "200", "for=192.88.99.253")
	harness.WaitForAdvice(t, p, true, "web: requests from 127.", "trusted_forwarders")
	explain := func(client string) string {
		return p.MustRun(t, "explain", client, "--url", "http://"+addr, "--header", "X-Forwarded-For: 203.0.113.7", "--header", "X-User: ann")
	}
	harness.ExpectWords(t, explain("127.0.0.1"), "192.88.99.253", "X-User")
	if out := explain("10.0.0.1"); strings.Contains(out, "192.88.99.253") {
		t.Errorf("an office proxy loses its address:\n%s", out)
	}
}
