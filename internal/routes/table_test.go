package routes_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/routes"
)

// hash has the form of a bcrypt hash.
var hash = "$2a$04$" + strings.Repeat("a", 53)

func mustParse(t interface{ Fatal(...any) }, text string) routes.List {
	list, err := routes.Parse(strings.ReplaceAll(text, "HASH", hash))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// describe returns what happens to a request of a client in Germany.
func describe(table *routes.Table, url, client string) string {
	host, path, _ := strings.Cut(url, "/")
	path, query, _ := strings.Cut("/"+path, "?")
	d := table.Match(host, path)
	var words []string
	switch {
	case d.Ambiguous:
		return "400"
	case !d.Allows(netip.MustParseAddr(client), "DE"):
		return "403"
	case d.Users != nil && len(d.Users) == 0:
		return "401"
	case d.Redirect != "":
		words = append(words, d.Location(query))
	case d.Status != 0:
		words = append(words, fmt.Sprint(d.Status))
	case d.Strip:
		words = append(words, d.To+" "+d.Prefix+"|"+d.Rest)
	case d.To != "":
		words = append(words, d.To)
	}
	for _, u := range d.Users {
		words = append(words, "user "+u.Name)
	}
	if d.MaxBody > 0 {
		words = append(words, fmt.Sprint("max ", d.MaxBody))
	}
	for _, h := range d.ResponseHeaders {
		words = append(words, h.Name+":"+h.Value)
	}
	return strings.Join(words, ", ")
}

func TestWhichRouteDecides(t *testing.T) {
	for name, c := range map[string]struct {
		routes string
		want   map[string]string // by URL
	}{
		"whole segments": {"/api to=api\n/api/v1 to=old strip\n/api/v1/own to=off", map[string]string{
			"h/api": "api", "h/api/": "api", "h/apiary": "", "h/api.json": "", "h/%61pi/x": "api", "h/api/v1": "old /api/v1|",
			"h/api/v%31/a%2Fb/": "old /api/v1|/a%2Fb/", "h/api/v1/own/x": "", "h/files/a%2Fb": "", "h/a//b": "", "h/api/v1//x/y": "old /api/v1|//x/y"}},
		"each setting by itself": {"/ max_body=1KB response_header=A:1 response_header=B:1\n/up max_body=off response_header=b:2\n/up/x to=x response_header=A:off\n/no response_header=off",
			map[string]string{"h/": "max 1024, A:1, B:1", "h/up": "A:1, B:2", "h/up/x": "x, B:2", "h/no": "max 1024"}},
		"off as a real value": {"/ response_header=X-DNS-Prefetch-Control:off response_header=-Server", map[string]string{"h/": "Server:, X-Dns-Prefetch-Control:off"}},
		"path before host": {"a.example/ to=a\n*.example/ to=any\n/ to=all\n/api to=api\n=/ to=home", map[string]string{
			"a.example/x": "a", "b.example/x": "any", "c.b.example/x": "all", "a.example/api": "api", "a.example/": "home", "a.example./x": "400"}},
		"redirect of a host": {"www.example/ redirect=https://example\n/api to=api\nwww.example/own to=own", map[string]string{
			"www.example/": "https://example/", "www.example/api/x?a=1": "https://example/api/x?a=1", "www.example/own": "own", "example/api": "api"}},
		"path stays text": {"/old redirect=/\n/q redirect=https://example/new/?a=1#top\n=/ redirect=/app", map[string]string{
			"h/old": "/", "h/old/a": "/a", "h/old//evil.example": "400", `h/old/\evil.example`: "400", "h/old/%2Fevil": "/%2Fevil",
			"h/?a": "/app?a", "h/q": "https://example/new/?a=1#top", `h/q/"<é>%0d?b="`: "https://example/new/%22%3C%C3%A9%3E%0d?a=1&b=%22#top"}},
		"home page with more": {"/old redirect=/#/app\n/q redirect=/?a\n=/docs/ redirect=/docs", map[string]string{
			"h/old//evil.example": "400", "h/q//evil.example": "400", "h/q/a": "/a?a", "h/docs/": "/docs"}},
		"every allow applies": {"/admin allow=198.51.100.0/24\nshop.example/ allow=DE\nbr.example/ allow=BR\n/hook allow=off\n/admin/de allow=DE", map[string]string{
			"shop.example/": "", "shop.example/admin": "403", "br.example/": "403", "br.example/hook": "", "br.example/hook.json": "403", "h/admin/de": "403"}},
		"endings": {"/login user=a:HASH to=x\n=/key status=404\n=/ok status=200\n/login/open user=off\n/.env status=403", map[string]string{
			"h/login.json": "user a", "h/login.a.b/": "user a", "h/loginx": "", "h/login/open": "x", "h/login/open.json": "x, user a",
			"h/key/": "404", "h/key.xml": "404", "h/key/x": "", "h/ok/": "", "h/ok.txt": "", "h/.env.local": "403",
			"h//key.a%2Fb": "400"}},
		"an ending opens nothing": {"/ user=a:HASH\n/demo user=a:HASH user=b:HASH\n/demo.zip user=b:HASH\n/boss user=c:HASH\nown/boss user=a:HASH",
			map[string]string{"h/demo": "user a, user b", "h/demo.sql": "user a", "h/demo.zip": "user b", "h/boss.json": "401", "own/boss.json": "user a"}},
		"index pages": {"/a/index.html user=a:HASH to=x\n=own/b/index.html allow=BR\n/index.html status=404", map[string]string{
			"h/a/": "user a", "h/a": "user a", "h/a/x": "", "h/a//": "400", "own/b/": "403", "h/b/": "", "h/": ""}},
		"two readings": {"/metrics status=404\n/Docs to=docs", map[string]string{
			"h//metrics": "400", "h/METRICS": "400", "h/./metrics": "400", "h/a/%2e%2e/metrics": "400", "h/metrics;x": "400", "h/%2Fmetrics": "400",
			`h/\metrics`: "400", "h/metrics#x": "400", "h/metrics%20": "400", "h/metrics\xa0": "400", "h//x/metrics": "400", "h/x/..;/y": "400",
			"h/metrics%00": "400", "h/metricſ": "400", "h/%6detrics": "404", "h/Docs": "docs", "h/docs": "", "h/A;b//C": ""}},
		"harmless readings": {"/admin user=a:HASH\n/admin/open user=off\n/api to=api strip\n/api/keys allow=BR\n/About redirect=/about\n/css response_header=Cache-Control:public", map[string]string{
			"h//api/users": "", "h/about": "", "h/CSS": "", "h/signin;to=%2Fadmin": "", "h/admin/a;b=%2F": "user a", "h/admin/OPEN": "user a", "h/a%00b": "",
			`h/a;b=%2Fc%5Cd%3Be\f/g`: "", "h/ADMIN/open;x": "400", "h/api//x/keys": "400", "h/;a%2Fb/admin": "400"}},
		"limits of readings": {"/api to=api", map[string]string{
			"h" + strings.Repeat("//a", 100): "", "h" + strings.Repeat("//a", 200): "400",
			"h/%2Fa" + strings.Repeat("a", 60<<10): "", "h/a%2F%5C" + strings.Repeat("a", 60<<10): "400"}},
		"several values": {"/ response_header=+A:3 response_header=A:2 response_header=A:1\n/b response_header=+a:4\n/c response_header=+A:off", map[string]string{
			"h/": "A:2, A:3, A:1", "h/b": "A:4", "h/c": ""}},
	} {
		table := routes.NewTable(mustParse(t, c.routes))
		for url, want := range c.want {
			if got := describe(table, url, "203.0.113.7"); got != want {
				t.Errorf("%s: %s: %q, want %q", name, url, got, want)
			}
		}
	}
}

func TestUsesOwnApp(t *testing.T) {
	for text, want := range map[string]bool{
		"/api to=api": true, "=/ redirect=/x": true, "a.example/ status=404": true, "/ to=front\n/x to=off": true, "/ to=web": true,
		"/ to=front": false, "a.example/ status=404\nb.example/ redirect=https://c.example": false,
	} {
		if got := mustParse(t, text).UsesOwnApp("web", []string{"a.example", "b.example"}); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func BenchmarkMatch(b *testing.B) {
	text := "/ response_header=A:1"
	for i := range routes.MaxRoutes - 1 {
		text += fmt.Sprintf("\n/shop/%d to=app max_body=1MB", i)
	}
	table := routes.NewTable(mustParse(b, text))
	for b.Loop() {
		table.Match("www.example.com", "/shop/77/items/4711.json")
	}
}
