package httproute_test

import (
	"fmt"
	"net/netip"
	"runtime"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// hash has the form of a bcrypt hash.
var hash = "$2a$04$" + strings.Repeat("a", 53)

func mustParse(t interface{ Fatal(...any) }, text string) httproute.List {
	list, err := httproute.Parse(strings.ReplaceAll(text, "HASH", hash))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// describe returns what happens to a request of a client in Germany.
func describe(table *httproute.Table, url, client string) string {
	host, path, _ := strings.Cut(url, "/")
	path, query, _ := strings.Cut("/"+path, "?")
	d := table.Match(host, path)
	var words []string
	switch {
	case d.Ambiguous:
		return "400"
	case !d.Allows(netip.MustParseAddr(client), "DE"):
		return "403"
	case d.Users() != nil && len(d.Users()) == 0:
		return "401"
	case d.Redirect != "":
		words = append(words, d.Location(query))
	case d.Status != 0:
		words = append(words, fmt.Sprint(d.Status))
	case d.Rewrite != "":
		words = append(words, d.To+" "+d.AppPath())
	case d.Strip:
		words = append(words, d.To+" "+d.Prefix+"|"+d.Rest)
	case d.To != "":
		words = append(words, d.To)
	}
	for _, u := range d.Users() {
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
		"pages below index.php": {"/staff allow=BR user=a:HASH\n/staff/help allow=off\n/staff/faq allow=off user=off\n/x status=404\n/x/y status=off\n" +
			"/up max_body=1KB to=up\n/old redirect=/\n/b/login user=a:HASH\n=/c/ allow=BR", map[string]string{
			"h/index.php/staff/1": "403", "h/index.php/staff.json": "403", "h/index.phpstaff": "403", "h/index%2ephp/staff": "403", "h/index.php/staffs": "",
			"h/index.php/staff/help": "user a", "h/index.php/staff/faq": "", "h/index.php/staff/faq.json": "403", "h/staff/index.php/faq": "403",
			"h/index.php/x": "404", "h/index.php/x/y": "", "h/index.php/up": "max 1024", "h/index.php/old": "", "h/index.php/Old": "",
			"h/b/index.php/login": "user a", "h/c/index.php": "403", "h/c/index.php/d": "",
			"h/index.php//staff": "400", "h/INDEX.PHP/staff": "400", "h/index.php%2Fstaff": "400", "h//index.php/staff": "400"}},
		"index.php opens nothing": {"/ user=a:HASH\n/hook user=off\n/demo user=a:HASH user=b:HASH\n/index.php/s user=off", map[string]string{
			"h/index.php/hook": "user a", "h/index.php/demo": "user a", "h/index.php/s/1": ""}},
		"scripts": {"=/job.php allow=BR\n=/a.php to=a\n/setup status=404\n/db/index.php user=a:HASH\n/install/index.php status=410\n=/index.php status=404\n" +
			"/dav.php user=a:HASH\n/dav.php/open user=off", map[string]string{
			"h/job.php/a/b.css": "403", "h/job.php%2Fa": "400", "h/job.phpx/a": "", "h/a.php/b": "", "h/setup.php/a": "404",
			"h/db/": "user a", "h/db": "user a", "h/db/a.css": "", "h/install/": "410", "h/": "", "h/dav.php/open": ""}},
		"restrictions by ending": {"/*.bak,sql.gz status=404\n/f to=f\n/f/*.pdf allow=BR\n/f/open allow=off\n=/f/a.bak to=own\n=/b.bak max_body=1\n=/b status=410", map[string]string{
			"h/a/b.BAK": "404", "h/.bak": "404", "h/a%2ebak/x": "404", "h/a.bak.%20": "404", "h/f/a.sql.gz": "404", "h/f/open/a.pdf/": "403",
			"h/bak": "", "h/a.bak.1": "", "h/a.gz": "", "h/mysql.gz": "", "h/a.pdf": "", "h/f.pdf": "", "h/f/": "f", "h/index.php/f/a.pdf": "403",
			"h/f/a.bak": "own", "h/f/a.bak/": "404", "h/b.bak": "404, max 1", "h/a.bak;x": "400", "h/a.bak%00.png": "400", "h/F/a.pdf": "400"}},
		"headers by ending": {"own/ response_header=A:plain\n/*.a,b,c response_header=A:long\n/*.b,c response_header=A:bc\n/*.c,d response_header=A:cd\n" +
			"own/*.c,e,f response_header=A:host\n/x response_header=A:x\n/y/*.a response_header=off", map[string]string{
			"own/1.A": "A:long", "h/1.b": "A:bc", "h/1.c": "A:bc", "own/1.c": "A:host", "h/x/1.a": "A:x", "h/y/1.a": "", "h/1.a/": "", "h/1.a;x": ""}},
		"rewrites": {"/ to=a rewrite=/site\n=/ to=a rewrite=/home.html\n/v1 to=b rewrite=/api/ü/\n/v1/old to=c", map[string]string{
			"h/": "a /home.html", "h/x/": "a /site/x/", "h/v1": "b /api/%C3%BC/", "h/v%31/a%2Fb": "b /api/%C3%BC/a%2Fb", "h/v1/old": "c", "h/v1/..%2Fx": "400"}},
		"two readings": {"/metrics status=404\n/Docs to=docs", map[string]string{
			"h//metrics": "400", "h/METRICS": "400", "h/./metrics": "400", "h/a/%2e%2e/metrics": "400", "h/metrics;x": "400", "h/%2Fmetrics": "400",
			`h/\metrics`: "400", "h/metrics#x": "400", "h/metrics%20": "400", "h/metrics\xa0": "400", "h//x/metrics": "400", "h/x/..;/y": "400",
			"h/metrics%00": "400", "h/metricſ": "400", "h/%6detrics": "404", "h/Docs": "docs", "h/docs": "", "h/A;b//C": ""}},
		"harmless readings": {"/admin user=a:HASH\n/admin/open user=off\n/api to=api strip\n/api/keys allow=BR\n/About redirect=/about\n/css response_header=Cache-Control:public", map[string]string{
			"h//api/users": "", "h/about": "", "h/CSS": "", "h/signin;to=%2Fadmin": "", "h/admin/a;b=%2F": "user a", "h/admin/OPEN": "user a", "h/a%00b": "",
			`h/a;b=%2Fc%5Cd%3Be\f/g`: "", "h/ADMIN/open;x": "400", "h/api//x/keys": "400", "h/;a%2Fb/admin": "400"}},
		"limits of readings": {"/api to=api", map[string]string{
			"h" + strings.Repeat("//a", 20): "", "h" + strings.Repeat("//a", 100): "400",
			"h/resize;w=300/https%3A%2F%2Fcdn.example%2Fa%3Bb.png/" + strings.Repeat("signature", 40): "",
			"h/wiki/a%2F" + strings.Repeat("%D0%96", 200) + ";jsessionid=1":                           "",
			"h/%2Fa" + strings.Repeat("a", 60<<10):                                                    "", "h/a%2F%5C" + strings.Repeat("a", 60<<10): "400"}},
		"several values": {"/ response_header=+A:3 response_header=A:2 response_header=A:1\n/b response_header=+a:4\n/c response_header=+A:off", map[string]string{
			"h/": "A:2, A:3, A:1", "h/b": "A:4", "h/c": ""}},
	} {
		table := httproute.NewTable(mustParse(t, c.routes))
		for url, want := range c.want {
			if got := describe(table, url, "203.0.113.7"); got != want {
				t.Errorf("%s: %s: %q, want %q", name, url, got, want)
			}
		}
	}
}

func TestPageBelowIndexPHPHasItsLimitsAndExceptions(t *testing.T) {
	table := httproute.NewTable(mustParse(t, "/ rate_limit=99/1s\n/a user=a:HASH rate_limit=5/1s except=BR request_header=X-User:{user}\n"+
		"/a/b user=b:HASH rate_limit=9/1s except=DE"))
	for _, country := range []string{"BR", "DE", "US"} {
		guards := func(path string) string {
			d := new(table.Match("h", path)).For(netip.MustParseAddr("203.0.113.7"), country)
			return fmt.Sprint(d.Users(), d.Limits, d.RequestHeaders)
		}
		for _, path := range []string{"/", "/a", "/a/b"} {
			if got, want := guards("/index.php"+path), guards(path); got != want {
				t.Errorf("%s from %s: %s, want %s", path, country, got, want)
			}
		}
	}
}

func TestPageBelowIndexPHPStaysPrivateAndLimited(t *testing.T) {
	table := httproute.NewTable(mustParse(t, "/ rate_limit=5/1s response_header=Cache-Control:s-maxage=60\n"+
		"/account rate_limit=9/1s response_header=Cache-Control:private request_header=X-Role:guest\n/api to=api request_header=X-Key:secret"))
	got, want := table.Match("h", "/index.php/account"), table.Match("h", "/account")
	if fmt.Sprint(got.RequestHeaders, got.ResponseHeaders) != fmt.Sprint(want.RequestHeaders, want.ResponseHeaders) {
		t.Errorf("the headers are %v and %v", got.RequestHeaders, got.ResponseHeaders)
	}
	if len(got.Limits) != 2 || got.Limits[1] != want.Limits[0] {
		t.Errorf("the limits are %v, want both, and the stricter one last", got.Limits)
	}
	if leaked := table.Match("h", "/index.php/api").RequestHeaders; len(leaked) > 0 {
		t.Errorf("the site's own app gets %v", leaked)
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
	for i := range httproute.MaxRoutes - 1 {
		text += fmt.Sprintf("\n/shop/%d to=app max_body=1MB", i)
	}
	table := httproute.NewTable(mustParse(b, text))
	for b.Loop() {
		table.Match("www.example.com", "/shop/77/items/4711.json")
	}
}

// craftedPaths have about 1.2 KB, and many readings or costly ones.
func craftedPaths() map[string]string {
	all := map[string]string{"hosts": strings.Repeat("//a", 100) + strings.Repeat("/a", 450)}
	for name, filler := range map[string]string{"segments": "/A", "letters": "A", "escapes": "%2F", "dots": "a.", "unicode": "Ж"} {
		for _, hosts := range []int{2, 3, 10, 100} {
			all[fmt.Sprint(name, hosts)] = strings.Repeat("//a", hosts) + "/" + strings.Repeat(filler, (1200-3*hosts)/len(filler))
		}
		all[name] = "/" + strings.Repeat(filler, 1170/len(filler)) + `/a;b%2Fc%5Cd%3Be\f/g%00h#i`
	}
	return all
}

func TestCraftedPathsMakeLittleGarbage(t *testing.T) {
	table := httproute.NewTable(mustParse(t, "/admin allow=DE"))
	for name, path := range craftedPaths() {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		table.Match("h", path)
		runtime.ReadMemStats(&after)
		if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 200<<10 {
			t.Errorf("%s: %d bytes", name, bytes)
		}
	}
}

func BenchmarkCraftedPaths(b *testing.B) {
	table := httproute.NewTable(mustParse(b, "/admin allow=DE"))
	for name, path := range craftedPaths() {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				table.Match("h", path)
			}
		})
	}
}
