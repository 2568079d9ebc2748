package operator

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

func TestPastSurvivesAnUpgradeAndARestart(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.PlanShop(t, 2)
	s.Open(t)
	p, peer := s.POPs[0], s.POPs[1]
	awaitOutage := func(state string) {
		t.Helper()
		p.WaitFor(t, func() error {
			found, err := harness.GetJSON[api.PastWarnings](p, "warnings")
			got := ""
			for _, w := range found.Warnings {
				if w.Subject == "web" && w.Severity == api.Outage {
					got += fmt.Sprint(w.State, len(w.POPs))
				}
			}
			if got != state+"2" {
				return fmt.Errorf("want one %s outage of both POPs: %+v, %v", state, found, err)
			}
			return nil
		})
	}
	s.Browse(t, 20)
	p.MustRun(t, "backend", "drain", "web-1")
	awaitOutage(requestlog.Ongoing)
	p.MustRun(t, "backend", "enable", "web-1")
	awaitOutage(requestlog.Ended)
	harness.ExpectOutput(t, p, "requests --by path", "/products/:id")
	harness.ExpectOutput(t, p, "requests --by path --json", "/products/7")
	before, _ := harness.GetJSON[api.Requests](p, "requests?app=web&by=status")

	late := make(chan string)
	go func() { late <- harness.PostTo(t, p, "/held") }()
	<-s.Held
	p.Upgrade(t)
	s.Browse(t, 5)
	close(s.Release)
	<-late
	if err := p.AdoptNewProcess(t); err != nil {
		t.Fatal(err)
	}
	peer.Stop(t)
	harness.ExpectOutput(t, p, "requests --app web --by day", "no answer from POP "+peer.Node)
	peer.Start(t)
	p.WaitFor(t, func() error {
		if found, err := harness.GetJSON[api.Requests](p, "requests?app=web&by=day"); found.Total != before.Total+11 {
			return fmt.Errorf("want %d requests: %+v, %v", before.Total+11, found, err)
		}
		return nil
	})
	awaitOutage(requestlog.Ended)
	harness.ExpectOutput(t, p, "status --since 24h --app web", "outage: web")
}

// inventMonth gives a POP that has not started 30 days of traffic, with an outage 50 hours ago.
func inventMonth(p *harness.POP, countries ...string) {
	l, random, outage := requestlog.NewLog(), rand.New(rand.NewPCG(1, 1)), time.Now().Add(-50*time.Hour)
	l.Month.SetFile(p.DB + ".traffic")
	for at := time.Now().Add(-31 * 24 * time.Hour); time.Since(at) > time.Hour; at = at.Add(time.Hour) {
		load := (1.4 + math.Sin(float64(at.Hour())/24*2*math.Pi)) * (1 + random.Float64()/4)
		for range int(200 * load) {
			r := requestlog.Request{App: "web", Time: at, Status: []int{404, 304, 304, 200}[min(random.IntN(30), 3)], BytesOut: 30_000,
				Country: countries[random.IntN(len(countries))], Took: requestlog.Millis((25 + 8*load) * math.Exp(random.NormFloat64()/2))}
			if r.Failed = at.Sub(outage).Abs() < time.Minute && random.IntN(3) == 0; r.Failed {
				r.Status = 503
			}
			l.Add(&r)
		}
	}
	l.Month.AddWarning(requestlog.PastWarning{Severity: api.Outage, Subject: "web", App: "web", State: requestlog.Ended,
		Text: "web: no backend can serve: web-1", Began: outage, LastSeen: outage.Add(19 * time.Minute)})
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	l.Month.Run(ended)
}

func TestWebPageOfAMonth(t *testing.T) {
	needs.Declare(t, needs.Debian("chromium"))
	s := harness.PlanShop(t, 3)
	for i, place := range []string{"eu-fra DE DE FR", "us-iad US US BR", "us-sjc US JP"} {
		words := strings.Fields(place)
		s.POPs[i].SetEnv("EDGEPROXY_REGION", words[0])
		s.POPs[i].SetEnv("EDGEPROXY_NODE_ID", words[0])
		inventMonth(s.POPs[i], words[1:]...)
	}
	s.Open(t)
	s.Browse(t, 10)
	for _, command := range []string{"requests --app web --by day --since 3d", "requests --app web --by country", "status --since 7d"} {
		t.Log("\n" + s.POPs[0].MustRun(t, strings.Fields(command)...))
	}
	const labelsOverlap = `(all => all.length < 3 || all.some(a => all.some(b => a !== b && Math.abs(a.y - b.y) < a.height - 1 && a.x <= b.x && b.x < a.x + a.width)))([...byID('map').querySelectorAll('text')].map(e => e.getBBox()))`
	for _, width := range []int{1200, 360} {
		isPhone := width < 500
		page := harness.OpenBrowser(t, "http://"+s.POPs[0].API+"/", width, isPhone)
		page.SignIn(s.POPs[0].RunToken())
		waitForText(page, "sites", "web")
		page.WaitFor(`sites.get('web').entry.open`, fmt.Sprint(!isPhone))
		page.Eval(`sites.get('web').entry.open = true`)
		waitForText(page, "sites", "Requests per minute", "/products/:id")
		for button, steps := range map[int]string{2: "168", 3: "30"} {
			page.Eval(fmt.Sprintf(`byID('periods').children[%d].click()`, button))
			page.WaitFor(`sites.get('web').statuses.chart.data[1].filter(Boolean).length >= `+steps+` - 2 && sites.get('web').statuses.chart.data[0].length`, steps)
			waitForText(page, "sites", "Japan", "far away", "outage")
			waitForText(page, "past", "19 min", "no backend can serve")
			page.SaveScreenshot(fmt.Sprint("month-", width, "-", steps))
		}
		page.WaitFor(labelsOverlap, "false")
		page.WaitFor(`byID('other-apps').hidden && document.documentElement.scrollWidth <= innerWidth`, "true")
	}
}
