package effects_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/meshfile"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

var pop = effects.POP{Listener: warnings.DefaultListener{Addr: ":8080"}, Names: []string{"eu"}, IsDown: func(b *mesh.Backend) bool { return b.Addr.Port() == 9 }}

func snapshotOf(t *testing.T, file string) *mesh.Snapshot {
	t.Helper()
	empty := &mesh.Snapshot{Self: mesh.POP{Node: "eu"}}
	plan, err := meshfile.Parse([]byte(file)).Plan(&sqlite.Image{}, meshfile.Config{Snapshot: empty, NoMarks: true})
	if err != nil {
		t.Fatalf("%v in\n%s", err, file)
	}
	snap, err := plan.Snapshot(empty)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

const site = `
services:
  web: {http: true, cert: acme, sni: "a.example, b.example", routes: {/admin: {allow: DE}, /api: {to: api}, /login: {rate_limit: 1/1s}}}
  api: {routed: true}
  db: {listen: "127.0.0.1:5432"}
  shop: {http: true, listen: ":8000", mode: tcp, routes: {/: {to: api}, /cart: {to: shop}}}
  staging: {listen: ":8001"}
  cache: {private: true}
backends:
  web-1: {app: web, region: eu, addr: 192.0.2.1:80}
  web-2: {app: web, region: eu, addr: 192.0.2.1:9}
  api-1: {app: api, region: eu, addr: 192.0.2.2:80}
  db-1: {app: db, region: eu, addr: 192.0.2.3:80}
  shop-1: {app: shop, region: eu, addr: 192.0.2.5:80}
  staging-1: {app: staging, region: eu, addr: 192.0.2.6:80}
  cache-1: {app: cache, region: eu, addr: cache.example:6379}
client_rules: [{clients: all, app: staging, action: deny}, {clients: FR, app: staging, action: allow},
  {clients: BR, app: db, action: deny}, {clients: 192.0.2.0/24, app: web, action: deny}, {clients: 192.0.2.7, app: web, action: allow}]
dns_records: [{name: www, type: ALIAS, value: Web}, {name: www, type: MX, value: 10 mail}, {name: www, type: TXT, value: x}]
`

func matches(pattern string, lines []string) bool {
	return regexp.MustCompile("^" + pattern + "$").MatchString(strings.Join(lines, "\n"))
}

var saysDone = regexp.MustCompile(`\b(now|loses|is gone|are not served|clients no longer)\b`)

func TestCompare(t *testing.T) {
	before := snapshotOf(t, site)
	for name, c := range map[string]struct {
		old, new       string // the change of site
		warning, notes string // patterns for all lines
	}{
		"a weight":                         {"app: web,", "app: web, weight: 2,", "", ""},
		"regional queues without a limit":  {"web: {", "web: {regional_queues: true, ", "web: --regional-queues has no effect because no backend has a hard limit; .*", ""},
		"regional queues with a limit":     {"web: {", "web: {regional_queues: true, hard_limit: 4, ", "", ""},
		"a new name":                       {"b.example", "b.example, c.example", "", "app web is now open at c.example:443, unless a rule denies the client"},
		"a wildcard takes over":            {"a.example, b.example", "*.example", "", `app web is now open at \*.example:443, unless a rule denies the client`},
		"a name is lost":                   {", b.example", "", "clients no longer reach app web at b.example:443", ""},
		"the other backend is down":        {"web-1: {", "web-1: {draining: true, ", `clients of the path / of web are not served: app "web" has no backend that can serve.*`, ""},
		"a target loses its backend":       {"api-1: {", "api-1: {healthy: false, ", `clients of the path / of shop .*\nclients of the path /api of web are not served: app "api" .*`, ""},
		"an allow is removed":              {"/admin: {allow: DE}, ", "", "the path /admin of web is now open to everyone; before: takes only clients from DE", ""},
		"an allow for all":                 {"allow: DE", "allow: all", "the path /admin of web is now open to everyone.*", ""},
		"an allow ends below":              {"/api:", "/admin/x: {allow: off}, /api:", "the path /admin/x of web is now open to everyone.*", ""},
		"an allow is only for one host":    {"/admin:", "a.example/admin:", "the path /admin of web is now open to everyone.*", ".* stays open at b.example;.*"},
		"a path is closed":                 {"/api:", "/m: {status: 404}, /api:", "", "the path /m of web now answers 404"},
		"an app leaves loopback":           {"127.0.0.1:5432", ":5432", "app db is now open at :5432, unless a rule denies the client", ""},
		"a rule holds at port 8080":        {`listen: "127.0.0.1:5432"`, "", "clients no longer reach app db .*\napp db is now open at the default listener.*", ""},
		"a rule locks the app out":         {"clients: BR, app: db", "clients: all, action: deny}, {clients: DE, action: allow}, {clients: BR, app: db", "every app .* now refuses all clients .*\n(.*\n)?the rule that denies all at every app also refuses .* 127.0.0.1:5432, the listener of app db.*", "(?s).*"},
		"a rule opens a closed app":        {"clients: BR,", "clients: DE, action: allow}, {clients: 127.0.0.1, action: allow}, {clients: all,", "app db now refuses all clients .*\napp db denies all clients, but a rule without --app opens it to DE.*\napp staging .*", "(?s).*"},
		"a rate limit ends":                {"rate_limit: 1/1s", "rate_limit: off", "", "the path /login of web has no rate limit now"},
		"a rule for no country":            {"clients: BR", "clients: KO", "KO is not a country code.*", "the rule that denies BR at app db is gone\na rule now denies KO at app db"},
		"a header of the app is lost":      {"{to: api}", `{to: api, response_header: ["link: a", "+Set-Cookie: b", "Content-Security-Policy: off"]}`, "", `web: route /api replaces Link, .* '\+Link: ...'`},
		"maintenance begins":               {"web: {", "web: {maintenance: true, ", "clients of the path / of web are not served: .*", "web: open WebSockets and streams go on .* --app api; .* --app web"},
		"a route is lost":                  {"/api: {to: api}, ", "", "clients of the path /api of web no longer reach app api: no route leads there", ""},
		"a route becomes a redirect":       {"{to: api}", "{redirect: /v2}", "", "web: route /api loses to=api.*"},
		"a certificate is lost":            {"cert: acme, ", "", "app web loses --cert acme, so its clients need .* cert_dir .*", ""},
		"a certificate is not trusted":     {"cert: acme", "cert: self-signed", "app web now has --cert self-signed, which no client trusts", ""},
		"an exception is lost":             {", {clients: 192.0.2.7, app: web, action: allow}", "", "the rule that allows 192.0.2.7/32 at app web is gone, so .* denies 192.0.2.0/24 at app web .*", ""},
		"an exception is widened":          {"192.0.2.7,", "192.0.2.0/25,", "", "the rule that allows .* is gone\na rule now allows .*"},
		"a DNS name is lost":               {"{name: www, type: ALIAS, value: Web}, ", "", "the DNS name www loses its last address record", ""},
		"a DNS name moves":                 {"ALIAS, value: Web", "A, value: 192.0.2.1", "", ""},
		"a DNS name loses its mail":        {"MX, value: 10 mail", "TXT, value: y", "the DNS name www loses its last MX record", ""},
		"a DNS name loses a text":          {", {name: www, type: TXT, value: x}", "", "", ""},
		"a DNS name leads nowhere":         {"value: Web", "value: wbe", `the DNS name www points to the app wbe, .*did you mean web\?`, ""},
		"a fallback is misspelt":           {"db: {", "db: {fallback: wbe, ", `db: app wbe has no backends.*did you mean web\?`, ""},
		"the app of a backend is misspelt": {"  db-1:", "  new: {app: wbe, region: eu, addr: 192.0.2.4:80}\n  db-1:", `the app "wbe" is new, .* "web": is one name misspelt\?`, "app wbe is now open at the default listener.*"},
		"a private backend loses its app":  {"app: cache, ", "", `the backend cache-1 is now open at the default listener \(:8080\), .* belonged to app cache`, ".*"},
		"a private backend joins a site":   {"cache-1: {app: cache", "new: {app: api", "the backend new is now open at :8000, a.example:443, b.example:443, as a part of app api; .*", ""},
		"a private backend stays local":    {"app: cache", "app: db", "", ""},
		"a guarded backend loses its app":  {"staging-1: {app: staging, ", "staging-1: {", "clients of :8001 are not served.*\nthe backend staging-1 is now open at the default listener.*", ".*"},
		"a public backend moves":           {"web-2: {app: web", "web-2: {app: shop", "", ""},
		"a path falls to an outer route":   {"/cart:", "/crat:", "clients of the path /cart of shop no longer reach app shop: no route leads there", ""},
		"a route gets another target":      {"{to: shop}", "{to: api}", "", ""},
		"an allow for all of IPv4":         {"allow: DE", "allow: 0.0.0.0/0", "the path /admin of web now takes only clients from 0.0.0.0/0; before: .*", ""},
		"a rule denies all of IPv4":        {"192.0.2.0/24", "0.0.0.0/0", "app web now refuses all IPv4 clients that no other rule allows", "(?s).*"},
		"a rule allows all of IPv4":        {"clients: FR", "clients: 0.0.0.0/0", "app staging is now open to all IPv4 clients that no other rule denies", "(?s).*"},
		"a denial of all is lost":          {"{clients: all, app: staging, action: deny}, ", "", "app staging is now open to all clients .*", "the rule that denies all at app staging is gone"},
		"a denial of all has no exception": {"{clients: FR, app: staging, action: allow},", "", "clients of :8001 are not served: no rule allows any.*\nthe rule that allows FR .*", ""},
		"a site loses its TLS":             {"http: true, cert: acme, sni: \"a.example, b.example\", routes:", "listen: \":443\", mode: tls-passthrough, sni: \"a.example, b.example\"} #", "(?s).*app web changes from --mode tls-terminate to tls-passthrough.*", "(?s).*"},
		"--to is misspelt":                 {"staging: {", "staging: {send_to: shpo, ", `clients of :8001 are not served: app "shpo" .*; did you mean shop\?`, ""},
		"an app with a number is no typo":  {"  db-1:", "  new: {app: web2, region: eu, addr: 192.0.2.4:80}\n  db-1:", "", "app web2 is now open at the default listener.*"},
	} {
		r := effects.Compare(effects.Change{Before: before, After: snapshotOf(t, strings.Replace(site, c.old, c.new, 1))}, pop)
		if !matches(c.warning, r.Warnings) || !matches(c.notes, r.Notes) {
			t.Errorf("%s: got %q and %q, want %q and %q", name, r.Warnings, r.Notes, c.warning, c.notes)
		}
		if preview := fmt.Sprint(r.AsPreview()); saysDone.MatchString(preview) {
			t.Errorf("%s: the preview says that the change was made: %s", name, preview)
		}
	}
}

func TestUserHeadersThatClientsCanNowSendGetOneWarning(t *testing.T) {
	const file = `services:
  web: {http: true, sni: a.example, routes: {%s}}
  side: {http: true, sni: b.example, routes: {/share: {to: api}, %s}}`
	const login, noHeaders = "/: {to: api, forward_auth: sso/, copy_headers: [X-User, X-Groups]}", "/: {to: api, forward_auth: sso/}"
	const removal = "/: {to: api, request_header: [-X-User, -X-Groups]}"
	before := snapshotOf(t, fmt.Sprintf(file, login, ""))
	for name, c := range map[string]struct{ web, side, want string }{
		"both headers go":        {noHeaders, "", "clients of side, web can now send X-Groups, X-User;.*"},
		"one header goes":        {strings.Replace(login, ", X-Groups", "", 1), "", "clients of side, web can now send X-Groups;.*"},
		"the target goes":        {strings.Replace(login, "to: api, ", "", 1), "", "clients of side can now send X-Groups, X-User;.*"},
		"another site sets them": {noHeaders, login, ""},
		"both sites remove them": {removal, removal, ""},
	} {
		r := effects.Compare(effects.Change{Before: before, After: snapshotOf(t, fmt.Sprintf(file, c.web, c.side))}, pop)
		got := slices.DeleteFunc(r.Warnings, func(text string) bool { return !strings.Contains(text, "can now send") })
		if !matches(c.want, got) {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestNotesOfARouteWithItsOwnLoginServer(t *testing.T) {
	const file = "services:\n  web: {http: true, sni: a.example, routes: {/a: {forward_auth: sso/, copy_headers: X-User}, %s}}"
	for route, want := range map[string]string{
		"/b: {forward_auth: sso/ping}":                     "the path /b of web now takes only clients admitted by the login server sso/ping",
		"/a/b: {forward_auth: sso/}":                       "web: the app no longer gets X-User at /a/b; .*",
		"/a/b: {forward_auth: sso/, copy_headers: X-User}": "",
	} {
		change := effects.Change{Before: snapshotOf(t, fmt.Sprintf(file, "")), After: snapshotOf(t, fmt.Sprintf(file, route))}
		if got := effects.Compare(change, pop).Notes; !matches(want, got) {
			t.Errorf("%s: got %q", route, got)
		}
	}
}

func TestOnlyTheFirstRouteToALoginServerOpensWithoutAWarning(t *testing.T) {
	const file = "services:\n  web: {http: true, sni: a.example, routes: {%s}}"
	for name, c := range map[string]struct {
		routes, target string
		warns          bool
	}{
		"the login pages":         {"/: {forward_auth: sso/}", "sso", false},
		"another app":             {"/: {forward_auth: sso/}", "api", true},
		"the site's own app":      {"/: {forward_auth: web/check}", "web", true},
		"a target behind a login": {"/: {forward_auth: api/check}, /api: {to: api}", "api", true},
	} {
		before := snapshotOf(t, fmt.Sprintf(file, c.routes))
		after := snapshotOf(t, fmt.Sprintf(file, c.routes+", /oauth2: {forward_auth: off, to: "+c.target+"}"))
		got := effects.Compare(effects.Change{Before: before, After: after}, pop).Warnings
		if strings.Contains(fmt.Sprint(got), "open to everyone") != c.warns {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestLoopbackBackendOfATCPServiceGetsOneNote(t *testing.T) {
	const tcp, local = `mail: {listen: ":25"}`, "a: {app: mail, region: eu, pop: eu, addr: 127.0.0.1:2525}"
	file := func(services, backends string) string {
		return "services: {" + services + "}\nbackends: {" + backends + "}"
	}
	withHeader := file(`mail: {listen: ":25", proxy_protocol: v2}`, local)
	for name, c := range map[string]struct {
		before, after string
		want          bool
	}{
		"the backend comes last": {file(tcp, ""), file(tcp, local), true},
		"the service comes last": {file("", local), file(tcp, local), true},
		"both at once, by IPv6":  {file("", ""), file(tcp, `a: {app: mail, region: eu, pop: eu, addr: "[::1]:2525"}`), true},
		"the header ends":        {withHeader, file(tcp, local), true},
		"as a fallback":          {file("", local), file(`smtp: {listen: ":25", fallback: mail}`, local), true},
		"a second backend":       {file(tcp, local), file(tcp, local+", b: {app: mail, region: eu, pop: eu, addr: 127.0.0.2:25}"), false},
		"with the header":        {file("", ""), withHeader, false},
		"with HTTP":              {file("", ""), file(`mail: {listen: ":80", mode: tcp, http: true}`, local), false},
		"on another machine":     {file("", ""), file(tcp, "a: {app: mail, region: eu, addr: 192.0.2.1:25}"), false},
	} {
		r := effects.Compare(effects.Change{Before: snapshotOf(t, c.before), After: snapshotOf(t, c.after)}, pop)
		if n := strings.Count(strings.Join(r.Notes, "\n"), "--proxy-protocol"); n > 1 || (n == 1) != c.want {
			t.Errorf("%s: got %q", name, r.Notes)
		}
	}
}

func TestPathGetsTheClientRulesOfItsTarget(t *testing.T) {
	const denyAll, others = "{clients: all, app: api, action: deny}, ", "all clients that no other rule names"
	for name, c := range map[string]struct{ rules, clients string }{
		"a network":                 {"{clients: 10.0.0.0/8, app: api, action: deny}, {clients: 10.0.0.0/24, app: api, action: allow}", "10.0.0.0/8"},
		"a part of a network":       {"{clients: 10.0.0.0/8, app: shop, action: allow}, {clients: 10.0.0.0/24, app: api, action: deny}", "10.0.0.0/24"},
		"all but a country":         {denyAll + "{clients: DE, app: api, action: allow}", others},
		"all, despite a wider rule": {denyAll + "{clients: all, action: allow}", others},
		"an exception of the site":  {"{clients: BR, action: deny}, {clients: BR, app: shop, action: allow}", "BR"},
		"the site denies them too":  {"{clients: BR, app: api, action: deny}, {clients: BR, app: shop, action: deny}", ""},
	} {
		file, _, _ := strings.Cut(site, "client_rules:")
		file += "client_rules: [" + c.rules + "]"
		own, routed := snapshotOf(t, file), snapshotOf(t, strings.Replace(file, "{to: shop}", "{to: api}", 1))
		for verb, change := range map[string]effects.Change{"now denies": {Before: own, After: routed}, "is now open to": {Before: routed, After: own}} {
			want := ""
			if c.clients != "" {
				want = fmt.Sprintf("the path /cart of shop %s %s: the client rules for app api .*", verb, c.clients)
			}
			if r := effects.Compare(change, pop); !matches(want, r.Warnings) {
				t.Errorf("%s: got %q, want %q", name, r.Warnings, want)
			}
		}
	}
}

func TestDefaultListenerFollowsToOnlyForItsOnlyApp(t *testing.T) {
	const file = "services: {web: {send_to: blue}%s}\nbackends: {blue-1: {app: blue, region: eu, addr: 192.0.2.1:80}%s}"
	alone := snapshotOf(t, fmt.Sprintf(file, "", ""))
	for name, text := range map[string]string{
		"a service without backends": fmt.Sprintf(file, ", shop: {fallback: spare}", ""),
		"a backend that is down":     fmt.Sprintf(file, "", ", shop-1: {app: shop, region: eu, addr: 192.0.2.2:9}"),
	} {
		shared := snapshotOf(t, text)
		if r := effects.Compare(effects.Change{Before: alone, After: shared}, pop); !matches(`(?s).*default listener \S+ are not served: app "web".*`, r.Warnings) {
			t.Errorf("%s is added: got %q", name, r.Warnings)
		}
		if r := effects.Compare(effects.Change{Before: shared, After: alone}, pop); !matches(`clients of the default listener \S+ are served now`, r.Notes) {
			t.Errorf("%s is removed: got %q", name, r.Notes)
		}
	}
}

func TestFirstAppTakesAnAddressThatTwoWant(t *testing.T) {
	apart, both := snapshotOf(t, site), snapshotOf(t, site)
	shop := slices.IndexFunc(both.Services, func(s mesh.Service) bool { return s.App == "shop" })
	both.Services[shop].Listen = []string{":8000", ":8001"} // as after an undo
	r := effects.Compare(effects.Change{Before: apart, After: both}, pop)
	if !matches("app staging is not served at :8001: .* used by app shop.*", r.Warnings) || !slices.Contains(r.Notes, "clients no longer reach app staging at :8001") {
		t.Errorf("the conflict begins: got %q", r)
	}
	r = effects.Compare(effects.Change{Before: both, After: apart}, pop)
	if !slices.Contains(r.Notes, "app staging is now open at :8001, unless a rule denies the client") {
		t.Errorf("the conflict ends: got %q", r)
	}
}

func TestServerOpensThroughTheSecondServiceThatNamesItsApp(t *testing.T) {
	file := strings.NewReplacer("db: {", "db: {fallback: spare, ", "staging: {", "staging: {fallback: spare, ").Replace(site)
	change := effects.Change{Before: snapshotOf(t, file), After: snapshotOf(t, strings.Replace(file, "app: cache", "app: spare", 1))}
	if r := effects.Compare(change, pop); !matches("the backend cache-1 is now open at .*:8001.*", r.Warnings) {
		t.Errorf("got %q", r.Warnings)
	}
}

// TestManyChangedServices: apply compares while it blocks other writers, so the work must not grow with the square of a file.
func TestManyChangedServices(t *testing.T) {
	allocations := func(services int) float64 {
		var file strings.Builder
		for i := range services {
			fmt.Fprintf(&file, "  s%d: {http: true, sni: s%[1]d.old.example}\n", i)
		}
		text := "services:\n" + file.String()
		change := effects.Change{Before: snapshotOf(t, text), After: snapshotOf(t, strings.ReplaceAll(text, ".old.", ".new."))}
		return testing.AllocsPerRun(1, func() { effects.Compare(change, pop) })
	}
	if few, many := allocations(50), allocations(500); many > 15*few {
		t.Errorf("%v allocations for 50 services, and %v for 500", few, many)
	}
}

func TestWritesOfAgentsDoNotCount(t *testing.T) {
	before, after := snapshotOf(t, site), snapshotOf(t, site)
	api, _ := before.Backend("api-1")
	api.Registration = &mesh.Registration{}
	after.Backends = after.Backends.Except(map[string]bool{api.ID: true})
	if r := effects.Compare(effects.Change{Before: before, After: after}, pop); r.Warnings != nil {
		t.Errorf("the agent has removed its backend: %q", r.Warnings)
	}
	if r := effects.Compare(effects.Change{Before: before, After: after, Backends: []string{api.ID}}, pop); r.Warnings == nil {
		t.Errorf("the operator has removed it: %q", r.Warnings)
	}
}

func TestNewCheckMakesNoSecondPrimaryOfAStandby(t *testing.T) {
	const file = `
services: {db: {listen: ":5432", checks: primary, health_check: "http path=/master"}}
backends: {a: {app: db, region: eu, addr: 192.0.2.1:5432}, b: {app: db, region: eu, addr: 192.0.2.2:5432}}`
	before, pop := snapshotOf(t, file), pop
	standby, _ := before.Backend("b")
	pop.IsDown = func(b *mesh.Backend) bool { return b.Addr == standby.Addr && *b.Check == *standby.Check }
	for _, c := range []struct{ old, new, notes string }{
		{"/master", "/primary", ""},
		{"192.0.2.2", "192.0.2.3", ".* get no backend if several backends of db pass the check for a primary"},
	} {
		r := effects.Compare(effects.Change{Before: before, After: snapshotOf(t, strings.Replace(file, c.old, c.new, 1))}, pop)
		if r.Warnings != nil || !matches(c.notes, r.Notes) {
			t.Errorf("%s: got %q, want the notes %q", c.new, r, c.notes)
		}
	}
}
