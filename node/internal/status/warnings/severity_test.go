package warnings

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/retry"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func (p *fakePOP) severities(kind string) (all string) {
	for _, w := range p.listKind(kind) {
		all += w.Severity
	}
	return all
}

func TestMissingBackendIsARiskOnlyIfNoPOPHasHadAVisitorThere(t *testing.T) {
	for name, c := range map[string]struct {
		setUp func(*fakePOP)
		want  string
	}{
		"a new path":                {func(p *fakePOP) { p.served = map[string]bool{"shop": true} }, risk},
		"this POP has served it":    {func(p *fakePOP) { p.served = map[string]bool{"shop/gpu": true} }, outage},
		"another POP has served it": {func(p *fakePOP) { p.peer.served = map[string]bool{"shop/gpu": true} }, outage},
		"its backend is disabled":   {func(p *fakePOP) { p.addBackend("gpu-1", "gpu", "healthy", int64(0)) }, outage},
		"a POP is silent":           {func(p *fakePOP) { p.third.Alive, p.third.Failed = false, true }, risk},
		"a visitor has failed there": {func(p *fakePOP) {
			p.peer.findings.Sites = map[string]outcome.Verdict{"shop": {NoBackendFor: []string{"gpu"}}}
		}, outage},
		"one has failed elsewhere": {func(p *fakePOP) {
			p.findings.Sites = map[string]outcome.Verdict{"shop": {NoBackendFor: []string{"shop"}}}
		}, risk},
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

func TestDepartureOfTheLastBackendIsAnOutageUntilThePeersHaveReported(t *testing.T) {
	for isVisited, want := range map[bool]string{true: outage, false: risk} {
		synctest.Test(t, func(t *testing.T) {
			us, eu := twoPOPs()
			us.addService("wiki", ":80", "http", "1.1")
			us.addBackend("wiki-1", "wiki")
			eu.served = map[string]bool{"wiki": isVisited}
			us.list()
			us.rows.Backends = nil
			if got := us.severities("no-backend"); got != outage {
				t.Errorf("before the report of the peer: %q", got)
			}
			us.share()
			eu.list()
			us.list()
			time.Sleep(time.Hour) // the report expires
			if got := us.severities("no-backend"); got != want {
				t.Errorf("the peer is silent, and has had visitors: %t; got %q", isVisited, got)
			}
		})
	}
}

func TestWayToABlockedAppKeepsALossAnOutage(t *testing.T) {
	us, _ := twoPOPs()
	us.addService("shop", ":80", "http", "1.1", "send_to", "next")
	us.addService("next", "", "restrict_private", "on")
	us.addBackend("next-1", "next")
	us.facts.Losses = []api.AppWarning{{App: "shop", Text: "a change of --to"}}
	if got := us.severities("backends-lost-by-a-change"); got != outage {
		t.Errorf("got %q", got)
	}
}

func TestPrimaryMustStandInOnEachWay(t *testing.T) {
	for name, c := range map[string]struct {
		listen, fallback string // of the app that is down
		otherFallback    string // of a second service that sends clients to it
		want             string
	}{
		"all ways":             {":5001", "db", "db", risk},
		"it has no listener":   {"", "", "db", risk},
		"not its own listener": {":5001", "", "db", outage},
		"not a second sender":  {":5001", "db", "", outage},
	} {
		us, _ := twoPOPs()
		us.addService("db", ":5000", "checks", "primary")
		us.addService("read", c.listen, "checks", "strict", "fallback", c.fallback)
		us.addService("first", ":5002", "send_to", "read", "fallback", "db")
		us.addService("second", ":5003", "send_to", "read", "fallback", c.otherFallback)
		us.addBackend("db-1", "db")
		us.addBackend("read-1", "read")
		us.verdicts = []route.HealthStatus{{Backend: "db-1"}, {Backend: "read-1", Down: true}}
		us.apps = map[string]monitor.App{"read": {Down: []string{"read-1 (down)"}}}
		if got := us.severities("backends-down"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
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
	us.failing = []failures.Failure{{POP: "eu", App: "shop", Failed: 9, FormerApp: "next"}}
	us.findings.Backends = []failures.BackendFailure{{ID: "next-1", App: "next", LostClients: true}}
	if got := us.severities("clients-fail") + us.severities("backend-fails"); got != risk+risk {
		t.Errorf("got %q", got)
	}
	if got := Subject(us.listKind("clients-fail")[0], us.router.Snapshot()); got != "shop (clients-fail)" {
		t.Errorf("the risk has the subject %q, and so can hide another alert", got)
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
