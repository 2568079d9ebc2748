package operator

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWebPageOfRequests: the page of one POP finds the failed request of another, shows its path as text, and leads
// from a warning to its requests. A token with the role read gets only graphs and counts.
func TestWebPageOfRequests(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	const markup = "/checkout/<img/src=x/onerror=document.title=1>"
	s := harness.PlanShop(t, 2)
	s.Open(t)
	p, url := s.POPs[0], "http://"+s.POPs[0].API+"/"
	page := harness.OpenBrowser(t, url, 1200, false)
	waitForText(page, "requests-note", "role requests or admin")
	page.SignIn(p.RunToken())
	waitForText(page, "requests-note", "None. Failed requests are kept for 3 days.") // no date before the mesh began
	s.Browse(t, 20)
	harness.PostTo(t, p, "/slow")
	id := harness.PostTo(t, s.POPs[1], markup)

	page.Open(url)
	waitForText(page, "requests", id[:8], markup, "502")
	waitForText(page, "sites", "failed ·", "median", "/slow")
	page.WaitFor(`Number(document.querySelector('.totals .bad').innerText) > 0`, "true")
	page.WaitFor(`document.querySelectorAll('#sites canvas').length`, "2")
	page.Eval(`byID('request-id').focus()`)
	page.TypeText(id)
	page.PressKey("Enter", 13)
	waitForText(page, "story", "203.0.113.7", s.POPs[1].Node, markup, "web-1, given up")
	page.WaitFor(`document.images.length`, "0")
	page.SaveScreenshot("requests-light")

	narrow := harness.OpenBrowser(t, url, 360, true)
	narrow.SignIn(p.RunToken())
	waitForText(narrow, "requests", id[:8])
	narrow.Eval(`document.querySelector('#requests button').click()`)
	waitForText(narrow, "story", id)
	narrow.WaitFor(`document.documentElement.scrollWidth + ' ' + (byID('sites').getBoundingClientRect().y < byID('map').getBoundingClientRect().y)`, "360 true")
	narrow.SaveScreenshot("requests-narrow")

	narrow.Eval(fmt.Sprintf(`sessionStorage.setItem('token', %q); location.reload()`, strings.TrimSpace(p.MustRun(t, "token", "add", "reader"))))
	waitForText(narrow, "web", "role requests or admin", "failed ·")
	narrow.WaitFor(`/checkout|\/slow|203\.0\.113/.test(document.body.innerText)`, "false")

	p.MustRun(t, "backend", "drain", "web-1")
	p.WaitFor(t, func() error {
		harness.PostTo(t, p, "/unserved")
		if _, out, _ := p.Run(t, "status"); !strings.Contains(out, "edgeproxy requests --app web --failed --since 15m") || strings.Contains(out, "/unserved") {
			return fmt.Errorf("status: %s", out)
		}
		return nil
	})
	p.WaitFor(t, func() error {
		harness.PostTo(t, p, "/unserved") // the warning ends soon after the last failure
		if got := page.Eval(`(b => (b.click(), b.innerText))(document.querySelector('#problems button'))`); got != "Show these requests" {
			return fmt.Errorf("the warning's button: %s", got)
		}
		return nil
	})
	waitForText(page, "web", "Requests of the warning about web", "no server of the app is available")
	page.SaveScreenshot("requests-warning")
}
