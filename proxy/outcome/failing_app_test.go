package outcome_test

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

func TestAppHasLostItsClientsFromAChangeUntilTheNextFailure(t *testing.T) {
	site, now := new(outcome.Site), time.Unix(1e9, 0)
	order := func(app string, status int, began time.Time) {
		for client := range 7 {
			v := request(client, "POST", "/orders", status)
			v.BackendApp, v.Time = app, began
			site.Add(&v)
		}
	}
	expect := func(when, servingApp string, wantLost bool) {
		t.Helper()
		now = now.Add(3 * time.Second)
		site.UpdateFailingApps(func(app string) bool { return app == servingApp }, now)
		all := site.Judge(now).Outages
		if len(all) == 0 || slices.ContainsFunc(all, func(o outcome.Outage) bool { return o.FailingApp.LostClients() != wantLost }) {
			t.Fatalf("%s: want lost clients: %t, got %+v", when, wantLost, all)
		}
	}
	order("shop", 200, now)
	for range 5 {
		now = now.Add(3 * time.Second)
		site.Judge(now)
		order("next", 500, now)
	}
	expect("the app has had no regular clients", "shop", false)
	expect("during the release", "next", false)
	expect("after the undo", "shop", true)
	order("next", 500, now.Add(-time.Second))
	expect("an earlier request has failed late", "shop", true)
	restarted := new(outcome.Site)
	restarted.Restore(site.Past())
	site = restarted
	expect("after a restart", "shop", true)
	expect("the release is back", "next", false)
	expect("after the second undo", "shop", true)
	order("shop", 500, now)
	expect("the old version fails too", "shop", false)
}

func TestRemovalOfOneOfTwoFailingAppsEndsNothing(t *testing.T) {
	var a outcome.FailingApp
	now := time.Unix(1e9, 0)
	for _, app := range []string{"shop", "next", "next"} {
		a.AddFailure(app, now)
		a.Update(true, now)
	}
	a.Update(false, now)
	if a.LostClients() {
		t.Errorf("got %+v", a)
	}
}

func TestSiteKnowsWhereARequestHasFoundNoBackend(t *testing.T) {
	site := new(outcome.Site)
	site.Add(new(request(1, "GET", "/", 200)))
	v := request(2, "GET", "/gpu", 503)
	v.Outcome, v.App = outcome.NoBackend, "gpu"
	site.Add(&v)
	site.Add(&v)
	if got := site.Judge(time.Now()).NoBackendFor; !slices.Equal(got, []string{"gpu"}) {
		t.Errorf("got %q", got)
	}
}

func TestSiteKnowsBelowWhichPathsItHasServed(t *testing.T) {
	site := new(outcome.Site)
	site.Add(new(request(1, "GET", "/gpu", 503)))
	if site.HasServedBelow("") {
		t.Error("a site has served after a failure")
	}
	site.Add(new(request(1, "GET", "/docs/guide/1", 200)))
	site.Add(new(request(1, "POST", "/api/orders", 200)))
	for path, want := range map[string]bool{
		"": true, "/": true, "/docs": true, "/docs/": true, "/api": true, "/api/orders": true, "/2024": true, "/gpu": false, "/api/gpu": false,
	} {
		if got := site.HasServedBelow(path); got != want {
			t.Errorf("%q: got %t", path, got)
		}
	}
}
