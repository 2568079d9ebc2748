package clustertests

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func waitForText(page *harness.Browser, id string, words ...string) {
	for _, word := range words {
		page.WaitFor(fmt.Sprintf("byID(%q).innerText.includes(%q)", id, word), "true")
	}
}

// TestWebPageOfRequests: the page of one POP finds the failed request of another, shows its path as text, and leads
// from a warning to its requests. A token with the role read gets only graphs and counts.
func TestWebPageOfRequests(t *testing.T) {
	harness.SkipUnlessEnabled(t, "servers")
	t.Parallel()
	const markup = "/checkout/<img/src=x/onerror=document.title=1>"
	s := planShop(t, 2)
	s.open(t)
	p, url := s.POPs[0], "http://"+s.POPs[0].API+"/"
	s.browse(t, 20)
	postTo(t, p, "/slow")
	id := postTo(t, s.POPs[1], markup)

	page := harness.OpenBrowser(t, url, 1200, false)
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
		postTo(t, p, "/unserved")
		if _, out, _ := p.Run(t, "status"); !strings.Contains(out, "edgeproxy requests --app web --failed --since 15m") || strings.Contains(out, "/unserved") {
			return fmt.Errorf("status: %s", out)
		}
		return nil
	})
	waitForText(page, "problems", "Show these requests")
	page.Eval(`document.querySelector('#problems button').click()`)
	waitForText(page, "web", "Requests of the warning about web", "no server of the app is available")
	page.SaveScreenshot("requests-warning")
}
