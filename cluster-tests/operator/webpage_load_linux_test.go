package operator

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// waitForFreshText is waitForText without the page's pauses between two refreshes.
func waitForFreshText(page *harness.Browser, id string, words ...string) {
	const refresh = `if (slowAsked < Infinity) slowAsked = 0; refresh().then(() => byID(%q).innerText.includes(%q))`
	for _, word := range words {
		page.WaitFor(fmt.Sprintf(refresh, id, word), "true")
	}
}

// TestWebPageOfLoad: the page of one POP shows the connections, the queues and the rows of all.
func TestWebPageOfLoad(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	m := harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_BACKEND_WAIT_SECS=600", harness.NoHealthChecks)
	self, peer := m.POPs[0], m.POPs[1]
	selfName, peerName := self.Status(t).Node, peer.Status(t).Node
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	addr := harness.StartWebApp(t, "web-1", func(http.ResponseWriter, *http.Request) { <-released })
	harness.MustRunAt(t, self, "service add web --http --mode tcp --answer-timeout 10m")
	harness.MustRunAt(t, self, "backend add a-idle --app other --region eu --addr %s", addr)
	harness.MustRunAt(t, self, "backend add web-1 --app web --region eu --addr %s", addr)
	page := harness.OpenBrowser(t, "http://"+self.API+"/", 1200, false)
	waitForFreshText(page, "same-rows", "All 2 POPs have the same rows.")
	sendRequests := func(pops ...*harness.POP) {
		for _, p := range pops {
			p.Connect(t, []byte("GET / HTTP/1.1\r\nHost: example.com\r\n\r\n"))
		}
	}

	sendRequests(self, peer, peer)
	waitForFreshText(page, "busiest", "3 of 100 soft", peerName+": 2", selfName+": 1")
	peer.WaitFor(t, func() error { return peer.CheckConnections("web-1", 3) })
	harness.MustRunAt(t, self, "backend set web-1 --hard 3")
	waitForFreshText(page, "busiest", "web-1 web full", "3 of 3")
	waitForText(page, "sites", "1 of 1 up")
	const firstBar = `(bar => [...bar.querySelectorAll('span')].map(e => Math.round(3 * e.offsetWidth / bar.offsetWidth)).join())(document.querySelector('.bar'))`
	page.WaitFor(firstBar, "2,1")
	sendRequests(self, peer, peer, peer)
	waitForFreshText(page, "waiting", "4 requests wait for a backend.", "web: 4", peerName+": 3")
	page.WaitFor(`byID('busiest').offsetTop - byID('world').offsetTop - byID('world').offsetHeight < 200`, "true")
	page.SaveScreenshot("load")
	release()
	waitForFreshText(page, "waiting", "No request waits.")

	checkChartsFitAge(page)
	checkComparisonOfRows(t, page)

	peer.Kill(t)
	self.Stop(t)
	self.Launch(t)
	self.WaitFor(t, self.FindAddresses)
	page.Open("http://" + self.API + "/")
	waitForFreshText(page, "same-rows", "No other POP reports its rows.", "No answer from "+peerName)
	waitForText(page, "waiting", "No request waits at the POPs that report.")
}

// checkChartsFitAge checks that the charts begin near the POP's start, and that older sums extend them up to an hour.
func checkChartsFitAge(page *harness.Browser) {
	const started = `Date.parse(last.status.started) / 1000`
	page.WaitFor(started+` - chart.scales.x.min < 60`, "true")
	page.WaitFor(started+` - sites.get('web').statuses.chart.scales.x.min < 240`, "true")
	page.WaitFor(`(periodRange()[1] - graphStart('web', [0])) / 60`, "60")
}

// checkComparisonOfRows gives the page answers that healthy POPs of this version do not send.
func checkComparisonOfRows(t *testing.T, page *harness.Browser) {
	t.Helper()
	const show = `traffic = { ...traffic, silent: [], pops: { [last.status.node]: { digest: 'a', waiting: {} }, %s } }
		differences = new Map([['stuck', { local: 'earlier', remote: 'b', since: Date.now() - 3 * 3600000 }]])
		showQueuesAndRows()
		byID('same-rows').textContent`
	for peers, want := range map[string]string{
		`'<i>': { digest: 'b', waiting: {} }`: "The rows of <i> differ from this POP’s. A change may be on its way.",
		`stuck: { digest: 'b', waiting: {} }`: "The rows of stuck differ from this POP’s, for 3 h.",
		`stuck: { digest: 'c', waiting: {} }`: "A change may be on its way.",
		`stuck: { digest: 'a', waiting: {} }`: "All 2 POPs have the same rows.",
	} {
		if got := page.Eval(fmt.Sprintf(show, peers)); !strings.Contains(got, want) {
			t.Errorf("with %s the page says %q, want %q", peers, got, want)
		}
	}
}
