package failures

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// night is a POP with the quiet site shop, in virtual time.
type night struct {
	t      *testing.T
	now    time.Time
	snap   *mesh.Snapshot
	apps   *outcome.Apps
	checks *homeChecks
	result outcome.Outcome // of each round
	status int
	rounds int
}

func newNight(t *testing.T) *night {
	n := &night{t: t, now: time.Unix(1e9, 0), apps: new(outcome.Apps), snap: &mesh.Snapshot{Services: []mesh.Service{{App: "shop"}, {App: "www"}}}}
	n.snap.Services[0].HTTP, n.snap.Services[1].HTTP = mesh.H2C, mesh.H2C
	n.restart()
	n.serveHome("shop")
	return n
}

func (n *night) restart() {
	past := n.apps.Of("shop").Site.Past()
	n.apps, n.checks = new(outcome.Apps), &homeChecks{checker: n, history: new(history), watches: map[string]*homeWatch{}}
	n.apps.Of("shop").Site.Restore(past)
}

func (n *night) CheckHome(context.Context, monitor.Page) monitor.HomeResult {
	n.rounds++
	return monitor.HomeResult{Outcome: n.result, Status: n.status}
}

func (n *night) serveHome(site string) {
	n.apps.Of(site).Site.Add(&outcome.Visit{Status: 200, App: "shop", Time: n.now, Method: "GET", Path: "/", IsHome: true})
}

func (n *night) count(o outcome.Outcome) { n.apps.Of("shop").Add(o, netip.IPv6Loopback()) }

func (n *night) routeHome(service int, setting, value string) {
	n.snap.Services[service].Routes = httproute.List{{Path: "/", Settings: map[string][]string{setting: {value}}}}
}

// expect lets time pass, and checks whether the home page is then down.
func (n *night) expect(result outcome.Outcome, seconds int, wantDown bool) {
	n.t.Helper()
	n.result = result
	var down map[string]Failure
	for range seconds {
		n.now = n.now.Add(time.Second)
		n.checks.history.add(n.apps.Take(), n.now)
		down = n.checks.advance(n.t.Context(), n.apps.Sites(), n.snap, n.now)
		n.checks.rounds.Wait()
	}
	if _, isDown := down["shop"]; isDown != wantDown {
		n.t.Fatalf("after %d rounds these are down: %v", n.rounds, down)
	}
}

func (n *night) expectRounds(want int) {
	n.t.Helper()
	if n.rounds != want {
		n.t.Fatalf("%d rounds, want %d", n.rounds, want)
	}
}

func TestChecksBeginHoldAndEndAnOutage(t *testing.T) {
	n := newNight(t)
	n.expect(outcome.ServerError, 100, false)
	n.count(outcome.ServerError)
	n.expect(outcome.ConnectFailed, 30, false)
	n.expect(outcome.ServerError, 10, false)
	n.count(outcome.Timeout)
	n.expect(outcome.Timeout, 10, true)
	n.restart()
	n.expect(outcome.ConnectFailed, 600, true)
	n.rounds = 0
	n.expect(outcome.ServerError, 600, true)
	n.expect(outcome.Served, 600, false)
	n.expectRounds(11)
}

func TestWhatElseEndsTheChecks(t *testing.T) {
	for name, change := range map[string]func(*night){
		"visitor":     func(n *night) { n.serveHome("shop") },
		"accept":      func(n *night) { n.apps.Of("shop").Site.Accept() },
		"maintenance": func(n *night) { n.snap.Services[0].Maintenance = true },
		"redirect":    func(n *night) { n.routeHome(0, "redirect", "/app") },
		"other app":   func(n *night) { n.routeHome(0, "to", "blog") },
	} {
		t.Run(name, func(t *testing.T) {
			n := newNight(t)
			n.count(outcome.ServerError)
			n.expect(outcome.ServerError, 15, true)
			change(n)
			n.expect(outcome.ServerError, 100, false)
			n.expectRounds(2)
		})
	}
}

func TestVisitorsOfTwoSitesCannotHurryTheChecks(t *testing.T) {
	n := newNight(t)
	n.routeHome(1, "to", "shop")
	for i := range 60 {
		n.serveHome([]string{"shop", "www"}[i%2])
		n.count(outcome.ServerError)
		n.expect(outcome.Served, 1, false)
	}
	n.expectRounds(6)
}

func TestBusyAppIsCheckedOnlyWhenItsVisitorsCease(t *testing.T) {
	n := newNight(t)
	for range busyClients {
		n.count(outcome.Served)
	}
	n.expect(outcome.Served, 5, false)
	n.count(outcome.ServerError)
	n.expect(outcome.ServerError, 50, false)
	n.expectRounds(0)
	n.expect(outcome.ServerError, 20, true)
}

func TestFailuresAreForgottenOnlyAfterAFailedRound(t *testing.T) {
	for first, want := range map[outcome.Outcome]uint64{outcome.Served: 1, outcome.ServerError: 0} {
		n := newNight(t)
		n.count(outcome.ServerError)
		n.expect(first, 5, false)
		n.expect(outcome.Served, 10, false)
		if got := n.checks.history.sum(longWindow, n.now)["shop"].Failed(); got != want {
			t.Errorf("after a round with %s, %d failures are left", first, got)
		}
	}
}

func TestLateTickMissesNoFailedVisitor(t *testing.T) {
	n := newNight(t)
	n.count(outcome.ServerError)
	n.result = outcome.ServerError
	n.checks.history.add(n.apps.Take(), n.now.Add(-time.Second))
	n.checks.advance(t.Context(), n.apps.Sites(), n.snap, n.now.Add(time.Millisecond))
	n.checks.rounds.Wait()
	n.expect(outcome.ServerError, 15, true)
}

func (n *night) visit(path string, status int, took time.Duration) {
	v := outcome.Visit{Status: status, App: "shop", Time: n.now, Method: "GET", Path: path, IsHome: path == "/", Took: took}
	if status >= 500 {
		v.Outcome, v.Grade = outcome.ServerError, outcome.Broken
	}
	n.apps.Of("shop").Site.Add(&v)
	n.count(v.Outcome)
}

func TestSitesWithoutFailuresAreNotLookedAt(t *testing.T) {
	n := newNight(t)
	n.expect(outcome.Served, 70, false)
	if n.checks.advance(t.Context(), nil, n.snap, n.now); len(n.checks.watches) == 0 { // a pass would find no sites
		t.Error("an idle POP has gone through its sites")
	}
}

func TestVisitorWithARedirectEndsNoOutage(t *testing.T) {
	n := newNight(t)
	n.count(outcome.ServerError)
	n.expect(outcome.ServerError, 15, true)
	n.visit("/", 302, 0)
	n.expect(outcome.ServerError, 2, true)
	n.visit("/", 304, 0)
	n.expect(outcome.ServerError, 2, false)
}

func TestTimeoutsNeedAVisitorThatHasWaited(t *testing.T) {
	n := newNight(t)
	n.visit("/odd", 500, time.Millisecond)
	n.expect(outcome.Timeout, 100, false)
	n.expectRounds(1)
	n.visit("/odd", 504, 6*time.Second) // from a web server in front of the app
	n.expect(outcome.Timeout, 15, true)
}

func TestMissingPageIsReportedWithItsStatus(t *testing.T) {
	n := newNight(t)
	n.count(outcome.ServerError)
	n.expect(outcome.ServerError, 15, true)
	n.status = 404
	n.expect(outcome.Rejected, 15, true)
	if f := homeFailure(n.checks.watches["shop"].home.Check, false, n.now); f.Reason != outcome.ByApp || f.Status != 404 {
		t.Errorf("the failure is %+v", f)
	}
}

func TestOnlyAPageThatWasServedIsKnown(t *testing.T) {
	n := newNight(t)
	n.visit("/cart", 200, 0)
	for _, path := range []string{"/odd", "/cart"} {
		n.visit(path, 500, 0)
		if isKnown := !n.apps.Of("shop").Site.Home("shop").KnownPageFailed.IsZero(); isKnown != (path == "/cart") {
			t.Errorf("after a failure at %s, a known page has failed: %v", path, isKnown)
		}
	}
}

func TestVerdictOnARound(t *testing.T) {
	since := time.Unix(1e9, 0)
	before, after := since.Add(-time.Minute), since.Add(time.Second)
	reply := func(o outcome.Outcome, status int) monitor.Reply { return monitor.Reply{Outcome: o, Status: status} }
	failure, timeout := reply(outcome.ServerError, 500), reply(outcome.Timeout, 0)
	type result = monitor.HomeResult
	for name, c := range map[string]struct {
		result   result
		home     outcome.Home
		waitedAt time.Time
		want     roundVerdict
	}{
		"a login":                    {result: result{Reply: reply(outcome.Served, 401), IsUntried: true}, want: pageWorks},
		"the usual 404":              {result: result{Reply: reply(outcome.Served, 404)}, want: pageWorks},
		"a 404 without a trial":      {result: result{Reply: reply(outcome.Served, 404), IsUntried: true}, want: askAgain},
		"a new 404":                  {result: result{Reply: reply(outcome.Rejected, 404)}, want: pageFails},
		"a 500 without a trial":      {result: result{Reply: failure, IsUntried: true}, want: pageFails},
		"a crash":                    {result: result{Reply: reply(outcome.Closed, 0)}, want: pageFails},
		"no connection":              {result: result{Reply: reply(outcome.ConnectFailed, 0)}, want: askAgain},
		"off":                        {result: result{IsOff: true}, want: cannotTell},
		"a slow page":                {result: result{Reply: timeout}, waitedAt: before, want: cannotTell},
		"a hang":                     {result: result{Reply: timeout}, waitedAt: after, want: pageFails},
		"a timeout during an outage": {result: result{Reply: timeout}, home: outcome.Home{Check: outcome.HomeCheck{Failed: 2}}, want: askAgain},
		"a filter and a scanner":     {result: result{Reply: failure, TrialsFailSince: before}, want: cannotTell},
		"a trial at the outage":      {result: result{Reply: failure, TrialsFailSince: after}, want: pageFails},
		"a trial and then a visitor": {result: result{Reply: failure, TrialsFailSince: before}, home: outcome.Home{KnownPageFailed: after}, want: pageFails},
	} {
		c.home.Check.Since = since
		if got := judgeRound(c.result, c.home, c.waitedAt); got != c.want {
			t.Errorf("%s: verdict %d, want %d", name, got, c.want)
		}
	}
}
