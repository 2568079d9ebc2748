package warnings

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// textOf returns the texts of the POP's warnings of one kind.
func (p *fakePOP) textOf(kind string) (text string) {
	for _, w := range p.list() {
		if w.Help == kind {
			text += w.Text
		}
	}
	return text
}

func (p *fakePOP) setOption(key, value string) {
	p.rows.NamedOptions = append(p.rows.NamedOptions, []any{key, value})
}

// addFarApp gives the POP the HTTP app web, with a limited backend beside the other POP, which is 150 ms away.
func (p *fakePOP) addFarApp(options ...string) {
	p.peer.self.Region, p.facts.Pings = "eu", map[string]time.Duration{"eu": 150 * time.Millisecond}
	p.addService("web", ":80", options...)
	p.addBackend("far", "web", "region", "eu", "hard_limit", int64(4))
}

func TestWhyRegionalQueuesHaveNoEffect(t *testing.T) {
	unlimited := func(p *fakePOP) { p.rows.Backends = nil; p.addBackend("far", "web") }
	routeToAPI := func(p *fakePOP) { p.setOption("services/web/restrict_routes", "/api to=api") }
	for name, c := range map[string]struct {
		change func(*fakePOP)
		want   string
	}{
		"it works":          {func(*fakePOP) {}, ""},
		"strict limits":     {func(p *fakePOP) { p.facts.StrictLimits = true }, "strict_limits: off"},
		"a large mesh":      {func(p *fakePOP) { p.facts.Size = replication.Size{POPs: 3, FanoutLimit: 2} }, "raise fanout_limit"},
		"by distance":       {func(p *fakePOP) { p.facts.ByDistance = true }, "region_order: round-trip"},
		"h2c":               {func(p *fakePOP) { p.rows.NamedOptions[0][1] = "h2c" }, "--http=1.1"},
		"no limit":          {unlimited, "no backend has a hard limit"},
		"one lacks it":      {func(p *fakePOP) { p.addBackend("b", "web") }, "in region us, because the backend b has no hard limit"},
		"a drained one":     {func(p *fakePOP) { p.addBackend("b", "web", "healthy", int64(0)) }, ""},
		"a target has it":   {func(p *fakePOP) { unlimited(p); routeToAPI(p); p.addBackend("a", "api", "hard_limit", int64(1)) }, ""},
		"a target lacks it": {func(p *fakePOP) { routeToAPI(p); p.addBackend("a", "api") }, ""},
		"too many apps": {func(p *fakePOP) {
			for i := range dispatch.MaxRegionalApps {
				app := fmt.Sprint("app", i)
				p.addService(app, fmt.Sprint(":", 9000+i), "http", "1.1", "regional_queues", "1")
				p.addBackend(app+"-1", app, "hard_limit", int64(4))
			}
		}, "web: --regional-queues has no effect for it and for the apps with later names, because 65 apps"},
		"a directory": {func(p *fakePOP) {
			p.addBackend("b", "web", "hard_limit", int64(4))
			p.rows.Pops = append(p.rows.Pops, row("backend_pops", "id", "b", "pop", "us"))
			p.setOption("backends/b/files", "/srv/www")
		}, "the backend b is a directory"},
	} {
		us, _ := twoPOPs()
		us.addFarApp("http", "1.1", "regional_queues", "1")
		c.change(us)
		if got := us.textOf("regional-queues-unused"); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// sendRequests lets a window pass in which the POP picks backends of web for requests that wait so long each.
func (p *fakePOP) sendRequests(n int, wait time.Duration) {
	p.list()
	for range n {
		p.router.Pick(route.Query{App: "web"}, nil, time.Now(), 1).Slot.Release(0)
	}
	waited := p.facts.Requests["web"].WaitedSeconds + float64(n)*wait.Seconds()
	p.facts.Requests = map[string]proxy.RequestStats{"web": {WaitedSeconds: waited}}
	time.Sleep(farWindow)
}

func TestWhoIsAdvisedRegionalQueues(t *testing.T) {
	const many, long = 2 * minFarRequests, 2 * minFarWait
	for name, c := range map[string]struct {
		change   func(*fakePOP)
		requests int
		wait     time.Duration
	}{
		"advised":       {nil, many, long},
		"few requests":  {nil, minFarRequests - 1, long},
		"a roomy limit": {nil, many, time.Millisecond},
		"a near region": {func(p *fakePOP) { p.facts.Pings["eu"] = 10 * time.Millisecond }, many, long},
		"no POP there":  {func(p *fakePOP) { p.peer.self.Region = "ap" }, many, long},
		"the own region": {func(p *fakePOP) {
			p.addBackend("near", "web", "hard_limit", int64(4))
			p.facts.Pings["za"] = time.Second
		}, many, long},
		"no limit there":   {func(p *fakePOP) { p.addBackend("far-2", "web", "region", "eu") }, many, long},
		"strict limits":    {func(p *fakePOP) { p.facts.StrictLimits = true }, many, long},
		"h2c":              {func(p *fakePOP) { p.rows.NamedOptions[0][1] = "h2c" }, many, long},
		"the option is on": {func(p *fakePOP) { p.setOption("services/web/regional_queues", "1") }, many, long},
	} {
		synctest.Test(t, func(t *testing.T) {
			us, _ := twoPOPs()
			if us.addFarApp("http", "1.1"); c.change != nil {
				c.change(us)
			}
			for range farWindows + 1 {
				us.sendRequests(c.requests, c.wait)
			}
			if got := us.textOf("requests-go-far"); strings.Contains(got, "sends 100 % of its requests") != (name == "advised") {
				t.Errorf("%s: got %q", name, got)
			}
		})
	}
}

func TestAdviceOfRegionalQueuesBeginsAndEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		us, _ := twoPOPs()
		us.addFarApp("http", "1.1")
		expect := func(when string, requests, windows int, want bool) {
			for range windows {
				us.sendRequests(requests, time.Second)
			}
			if got := us.textOf("requests-go-far"); (got != "") != want {
				t.Errorf("%s: got %q", when, got)
			}
		}
		expect("in a burst", 1000, farWindows, false)
		expect("after it", 0, 1, false)
		expect("in the next burst", 1000, farWindows-1, false)
		expect("if it lasts", 1000, 1, true)
		expect("in a pause", 0, 2, true)
		expect("long after", 0, int(farAdviceLasts/farWindow), false)
		expect("again", 1000, farWindows, true)
		us.setOption("services/web/regional_queues", "1")
		expect("with the option", 0, 0, false)
	})
}
