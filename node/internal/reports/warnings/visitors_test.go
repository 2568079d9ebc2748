package warnings

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/frontdoor"
	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/internal/ratelimit"
	"github.com/edgeproxy/edgeproxy/node/internal/reports/outcomes"
)

func TestOneOutageIsOneSentence(t *testing.T) {
	us, _ := twoPOPs()
	us.facts.RateLimits = []ratelimit.Finding{{SiteLimit: ratelimit.SiteLimit{App: "web"}}}
	us.failing = []outcomes.Failure{{POP: "eu", App: "web", Reason: "timeout", Failed: 3}, // from an older version
		{POP: "us", App: "web", Reason: outcome.ByPOP, Served: 1, Failed: 9, Seconds: 20, Since: 1e9, Status: 429, Where: "/cart"}}
	const want = "web: 12 of 13 clients failed at eu, us for /cart in the last 20 s: a route or the POP answers with status 429; " +
		"it began at 2001-09-09 01:46:40 UTC, 1m0s after the change eu:7"
	if all := us.list(); len(all) != 1 || all[0].Text != want || !strings.Contains(all[0].Command, "service accept web") {
		t.Errorf("got %+v", all)
	}
}

func TestSilentPOPIsAnOutageIfItLeavesClientsBehind(t *testing.T) {
	for name, change := range map[string]func(*fakePOP){
		"crashed": func(*fakePOP) {},
		"idle":    func(p *fakePOP) { p.hadClients = false },
		"stopped": func(p *fakePOP) { p.third.State = frontdoor.Stopping },
		"drained": func(p *fakePOP) { p.facts.Maintenance = []api.Warning{{Subject: "za"}} },
	} {
		us, _ := twoPOPs()
		us.third.Alive, us.third.Failed, us.hadClients = false, true, true
		change(us)
		if w := us.list()[0]; w.Help != "pop-does-not-answer" || (w.Severity == outage) != (name == "crashed") {
			t.Errorf("%s: %s is %s", name, w.Help, w.Severity)
		}
	}
}
