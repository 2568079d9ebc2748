package operator

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWebPageOfSites: a site stands once, with its targets inside it, and only what is not well unfolds.
func TestWebPageOfSites(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	s := harness.PlanShop(t, 3)
	s.Open(t)
	p, addr := s.POPs[0], harness.StartWebApp(t, "any", s.ServeHTTP)
	for _, app := range []string{"api", "next", "uploads", "sorry"} {
		harness.MustRunAt(t, p, "backend add %s-1 --app %[1]s --addr %s", app, addr)
	}
	harness.MustRunAt(t, p, "route set web /api --to api")
	harness.MustRunAt(t, p, "route set web /uploads --to uploads --strip")
	harness.MustRunAt(t, p, "service set api --to api=90,next=10 --fallback sorry")
	s.Browse(t, 20)

	const unfolded = `[...document.querySelectorAll('[open] > summary > :first-child > bdi')].map(e => e.innerText).join()`
	page := harness.OpenBrowser(t, "http://"+p.API+"/", 1200, false)
	page.SignIn(p.RunToken())
	waitForText(page, "sites", "5 of 5 up", "next 10 % of /api", "sorry fallback of /api", "uploads /uploads", "Slowest paths")
	page.WaitFor(`[byID('sites').children.length, byID('apps').children.length, byID('other-services').hidden].join()`, "1,0,true")
	page.WaitFor(unfolded, "web")
	t.Log("height:", page.Eval(`document.body.offsetHeight`))
	page.WaitFor(`document.body.offsetHeight < 2600`, "true")

	harness.MustRunAt(t, p, "service add blog --http --mode tcp --to uploads")
	page.Eval(`location.reload()`)
	waitForText(page, "sites", "blog", "failed ·")
	page.WaitFor(unfolded, "")
	harness.MustRunAt(t, p, "backend drain next-1")
	page.WaitFor(unfolded, "web,next")

	harness.MustRunAt(t, p, "backend add db-1 --app db --region eu --addr %s", harness.StartBackendOn(t, "db-1", "eu", "127.0.0.1"))
	page.WaitFor(`byID('other-apps').hidden`, "false")
	page.Eval(`byID('filter').focus()`)
	page.TypeText("sorry-1")
	waitForText(page, "apps", "sorry")
	harness.MustRunAt(t, p, "backend enable next-1")
	harness.MustRunAt(t, p, "service set web --maintenance")
	waitForText(page, "problems", "In maintenance: web.")
	checkOutageAmongSitesInMaintenance(t, page)
}

// checkOutageAmongSitesInMaintenance expects that the outage of a route's target lifts its site, and unfolds only that one.
func checkOutageAmongSitesInMaintenance(t *testing.T, page *harness.Browser) {
	const draw = `last.services = ['a', 'b', 'c', 'd', 'e'].map(app => ({ ...last.services.find(s => s.app === 'web'), app, maintenance: app !== 'e' }))
		last.status.warnings = [{ text: 'down', severity: 'outage', app: 'api', senders: 'e' }]
		showSites(); sites.forEach(site => showTargets(site, new Map())); unfoldBrokenSites();
		[...byID('sites').children].map(e => e.querySelector('bdi').textContent + (e.open ? '+' : '')).join()`
	if got, want := page.Eval(draw), "e+,a,b,c,d"; got != want {
		t.Errorf("the sites are %q, want %q; + marks an unfolded one", got, want)
	}
}
