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

func TestDatabaseIsNamedOnlyIfStrangersReachItByDefault(t *testing.T) {
	for name, c := range map[string]struct {
		listener, ip string
		port         int64
		change       func(*fakePOP)
		want         bool
	}{
		"PostgreSQL":        {listener: ":8080", ip: "127.0.0.1", port: 5432, want: true},
		"a web app":         {listener: ":8080", ip: "127.0.0.1", port: 3000},
		"another machine":   {listener: ":8080", ip: "10.0.0.1", port: 5432},
		"loopback listener": {listener: "127.0.0.1:8080", ip: "127.0.0.1", port: 5432},
		"no listener":       {ip: "127.0.0.1", port: 5432},
		"a service":         {listener: ":8080", ip: "127.0.0.1", port: 5432, change: func(p *fakePOP) { p.addService("db", "") }},
		"an allowlist": {listener: ":8080", ip: "127.0.0.1", port: 5432, change: func(p *fakePOP) {
			p.rows.ClientRules = [][]any{row("client_rules", "id", "x", "clients", "all", "app", "db", "action", "deny")}
		}},
	} {
		us, _ := twoPOPs()
		us.facts.Listener.Addr = c.listener
		us.addBackend("a", "db", "wg_ip", c.ip, "port", c.port)
		if c.change != nil {
			c.change(us)
		}
		if got := us.listKind("database-is-public"); (len(got) > 0) != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestSharedCauseOfManyBackendsIsNamedOnce(t *testing.T) {
	for last, want := range map[string]string{
		"d (down)":    "a, b, c and 1 more (down)",
		"d (expired)": "a (down), b (down), c (down) and 1 more",
	} {
		if got := namesWithCauses([]string{"a (down)", "b (down)", "c (down)", last}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
