package warnings

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestAdviceIfNoListenerHasAnApp(t *testing.T) {
	const want = `advice no listener .* app new, .*--listen, or with --default \| edgeproxy service set new --listen :PORT`
	for name, c := range map[string]struct {
		change func(*fakePOP)
		want   string
	}{
		"only the new app":     {func(*fakePOP) {}, want},
		"a site is named once": {func(p *fakePOP) { p.addService("new", "", "http", "1.1") }, want},
		"the first app stays":  {func(p *fakePOP) { p.addBackend("old-1", "old") }, ""},
		"another listener":     {func(p *fakePOP) { p.addService("db", ":5432") }, ""},
		"a private app":        {func(p *fakePOP) { p.addService("new", "", "restrict_private", "on") }, ""},
		"no default listener":  {func(p *fakePOP) { p.facts.Listener.Addr = "" }, ""},
		"the setting app":      {func(p *fakePOP) { p.facts.Listener.App = "new" }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := twoPOPs()
			p.facts.Listener.Addr, p.rows.DefaultApps = ":8080", [][]any{row("default_apps", "id", "closed/new")}
			p.addBackend("new-1", "new")
			c.change(p)
			p.expectKind(t, "site-has-no-listener", c.want)
		})
	}
}

func TestPanicModeIsNamedOnlyIfItCanHelpClients(t *testing.T) {
	const plain = `outage web: no backend can serve: a \(down\)`
	for name, c := range map[string]struct {
		options []string
		answers bool
		want    string
	}{
		"wrong status":  {nil, true, plain + `; .*\(panic mode\).* \| .*`},
		"no answer":     {nil, false, plain + ` \| .*`},
		"strict checks": {[]string{"checks", "strict"}, true, plain + ` \| .*`},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := twoPOPs()
			p.addService("web", ":80", c.options...)
			p.addBackend("a", "web")
			p.verdicts = []route.HealthStatus{{Backend: "a", Down: true}}
			p.apps = map[string]monitor.App{"web": {Down: []string{"a (down)"}, Answers: c.answers}}
			p.expectKind(t, "backends-down", c.want)
		})
	}
}
