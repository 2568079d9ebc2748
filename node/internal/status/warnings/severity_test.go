package warnings

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/retry"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func (p *fakePOP) severities(kind string) (all string) {
	for _, w := range p.listKind(kind) {
		all += w.Severity
	}
	return all
}

func TestMissingBackendIsARiskOnlyIfNoPOPHasServedAVisitorThere(t *testing.T) {
	for name, c := range map[string]struct {
		setUp func(*fakePOP)
		want  string
	}{
		"a new path":                  {func(p *fakePOP) { p.served = map[string]bool{"shop": true} }, risk},
		"this POP has served it":      {func(p *fakePOP) { p.served = map[string]bool{"shop/gpu": true} }, outage},
		"another POP has served it":   {func(p *fakePOP) { p.peer.served = map[string]bool{"shop/gpu": true} }, outage},
		"its backend is disabled":     {func(p *fakePOP) { p.addBackend("gpu-1", "gpu", "healthy", int64(0)) }, outage},
		"a silent POP may have":       {func(p *fakePOP) { p.third.Alive, p.third.Failed = false, true }, outage},
		"a POP of 2.0 may have":       {func(p *fakePOP) { p.third.Tags[protocol.Tag] = "10" }, outage},
		"the app has TCP clients too": {func(p *fakePOP) { p.addService("gpu", ":81") }, outage},
	} {
		us, eu := twoPOPs()
		us.addService("shop", ":80", "http", "1.1", "restrict_routes", "/gpu to=gpu")
		us.addBackend("shop-1", "shop")
		us.facts.Losses = []api.AppWarning{{App: "shop", Text: "a change of a route"}}
		c.setUp(us)
		us.share()
		eu.list()
		for _, kind := range []string{"no-backend", "backends-lost-by-a-change"} {
			if got := us.severities(kind); got != c.want {
				t.Errorf("%s: %s is %q, want %q", name, kind, got, c.want)
			}
		}
	}
}

func TestOnlyAPrimaryThatStandsInMakesDownBackendsARisk(t *testing.T) {
	for name, c := range map[string]struct {
		checks string
		isDown bool
		want   string
	}{"a primary": {"primary", false, risk}, "it is down too": {"primary", true, outage}, "a sorry page": {"strict", false, outage}} {
		us, _ := twoPOPs()
		us.addService("db", ":5000", "checks", c.checks)
		us.addService("read", ":5001", "checks", "strict", "fallback", "db")
		us.addBackend("db-1", "db")
		us.addBackend("read-1", "read")
		us.verdicts = []route.HealthStatus{{Backend: "db-1", Down: c.isDown}, {Backend: "read-1", Down: true}}
		us.apps = map[string]monitor.App{"read": {Down: []string{"read-1 (down)"}}}
		if got := us.severities("backends-down"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFailuresOfAnAppWithoutClientsAreARiskIfAllPOPsAgree(t *testing.T) {
	us, _ := twoPOPs()
	us.failing = []failures.Failure{{POP: "eu", App: "shop", Failed: 9, LeftApp: "next"}}
	us.findings.Backends = []failures.BackendFailure{{ID: "next-1", App: "next", IsLeft: true}}
	if got := us.severities("clients-fail") + us.severities("backend-fails"); got != risk+risk {
		t.Errorf("got %q", got)
	}
	us.failing = append(us.failing, failures.Failure{POP: "us", App: "shop", Failed: 1})
	if got := us.severities("clients-fail"); got != outage {
		t.Errorf("with a later failure at another POP: %q", got)
	}
}

func TestRetryIsSaidToHelpOnlyWithAnotherBackendOfTheApp(t *testing.T) {
	finding := func(id string, hasRescues bool) retry.Finding {
		return retry.Finding{Backend: id, Kinds: []retry.Example{{Method: "POST"}}, IsLasting: true, SparesWrites: hasRescues}
	}
	for name, c := range map[string]struct {
		otherApp string
		isDown   bool
		avoided  []retry.Finding
		want     int
	}{
		"another backend":      {"next", false, []retry.Finding{finding("a", false)}, 1},
		"it is of another app": {"shop", false, []retry.Finding{finding("a", false)}, 0},
		"it is down":           {"next", true, []retry.Finding{finding("a", false)}, 0},
		"it fails too":         {"next", false, []retry.Finding{finding("a", false), finding("b", false)}, 0},
		"each helps the other": {"next", false, []retry.Finding{finding("a", true), finding("b", true)}, 2},
	} {
		us, _ := twoPOPs()
		us.addBackend("a", "next")
		us.addBackend("b", c.otherApp)
		us.facts.Avoided, us.verdicts = c.avoided, []route.HealthStatus{{Backend: "b", Down: c.isDown}}
		if got := us.listKind("retry-hides-failures"); len(got) != c.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
