package sites

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestARouterSendsVisitorsToTenants follows an operator from the advice of status to the removal of the tenants.
// The router takes the tenant from the path.
func TestARouterSendsVisitorsToTenants(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, addr := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off"), harness.FreeAddress(t)
	p.Start(t)
	visitor := harness.NewVisitor(t, addr, false)
	router := harness.StartWebApp(t, "router-1", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Fly-Replay", "app=tenants;instance="+r.URL.Path[1:])
	})
	p.MustRun(t, "service", "add", "router", "--http", "--mode", "tcp", "--listen", addr)
	p.MustRun(t, "backend", "add", "router-1", "--app", "router", "--region", "eu", "--addr", router)
	visitor.Expect(t, "http://site/acme", "", "200", "router-1")
	p.WaitFor(t, func() error {
		return harness.CheckOutput(fmt.Sprint(p.Status(t).Advice), []string{"… edgeproxy service set router --replay …"})
	})

	_, _, warnings := p.Run(t, "service", "add", "tenants", "--replay-from", "router", "--access-log")
	harness.ExpectWords(t, warnings, "--replay-from router has no effect: that service lacks --replay")
	for _, id := range []string{"acme", "zeta"} {
		out := p.MustRun(t, "backend", "add", id, "--app", "tenants", "--region", "eu", "--addr", harness.StartWebApp(t, id, nil))
		harness.ExpectWords(t, out, "app tenants gets the requests that router sends it")
	}
	_, out, notes := p.Run(t, "service", "set", "router", "--replay")
	harness.ExpectWords(t, out+notes, "app tenants is now open to the clients of the service router")
	visitor.Expect(t, "http://site/acme", "", "200", "acme")
	visitor.Expect(t, "http://site/zeta", "order", "200", "zeta", "body=order")
	p.WaitFor(t, func() error {
		if status := p.Status(t); len(status.Warnings) > 0 || strings.Contains(fmt.Sprint(status.Advice), "replay") {
			return fmt.Errorf("warnings %v, advice %v", status.Warnings, status.Advice)
		}
		return nil
	})

	p.ExpectLog(t, "tenants", "/zeta")
	for app, want := range map[string]float64{"router": 1, "tenants": 2} {
		if got := p.Metric(t, "edgeproxy_http_requests_total", `app="`+app+`"`, "2xx"); got != want {
			t.Errorf("%v requests count for %s, want %v", got, app, want)
		}
	}
	harness.ExpectWords(t, p.MustRun(t, "explain", "192.0.2.1", "--url", "http://"+addr+"/acme"), "app=tenants")
	harness.ExpectWords(t, p.MustRun(t, "service", "show", "router"), "tenants, by replays of router", "zeta")

	expectGuardsOfTenants(t, p, visitor)
	expectReplayFromInFilesAndUndo(t, p, visitor)
	p.MustRun(t, "service", "remove", "tenants", "--with-backends")
	visitor.Expect(t, "http://site/acme", "", "502")
}

func expectGuardsOfTenants(t *testing.T, p *harness.POP, visitor harness.Visitor) {
	if _, _, warnings := p.Run(t, "client", "deny", "127.0.0.0/8", "--app", "tenants"); strings.Contains(warnings, "no effect") {
		t.Error(warnings)
	}
	p.WaitFor(t, func() error { return visitor.Check("http://site/acme", "", "403") })
	harness.ExpectWords(t, p.MustRun(t, "explain", "127.0.0.1", "--app", "tenants", "--json"), "denied")
	p.MustRun(t, "client", "forget", "127.0.0.0/8", "--app", "tenants")

	p.MustRun(t, "service", "set", "tenants", "--http", "--maintenance") // --http opens no listener for it
	p.WaitFor(t, func() error { return visitor.Check("http://site/acme", "", "503", "maintenance") })
	p.MustRun(t, "service", "set", "tenants", "--maintenance=false")

	_, _, warnings := p.Run(t, "route", "set", "tenants", "/admin", "--status", "404")
	harness.ExpectWords(t, warnings, "app tenants has routes, which a replay would skip")
	visitor.Expect(t, "http://site/acme", "", "502")
	p.MustRun(t, "route", "remove", "tenants", "/admin")
}

func expectReplayFromInFilesAndUndo(t *testing.T, p *harness.POP, visitor harness.Visitor) {
	file, exported := filepath.Join(t.TempDir(), "mesh.yaml"), p.MustRun(t, "export")
	harness.ExpectWords(t, exported, "replay_from: router")
	harness.Overwrite(t, file, []byte(exported))
	closeByAPI := func() {
		if err := p.Change(http.MethodPatch, "services/tenants", `{"replay_from": ""}`); err != nil {
			t.Fatal(err)
		}
		visitor.Expect(t, "http://site/acme", "", "502")
		if s, err := harness.GetJSON[api.Service](p, "services/tenants"); err != nil || s.AtDefault || len(s.Listen) > 0 {
			t.Errorf("the tenants have a listener: %+v, %v", s, err)
		}
	}
	closeByAPI()
	p.MustRun(t, "apply", file)
	visitor.Expect(t, "http://site/acme", "", "200", "acme")
	closeByAPI()
	waitForHistory(t, p)
	p.MustRun(t, "undo", strings.Fields(p.MustRun(t, "history", "--limit", "1"))[0], "--yes")
	visitor.Expect(t, "http://site/acme", "", "200", "acme")
}
