package fileserver_test

import (
	"cmp"
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

const denial = "Require all denied\n"

func phpSite(top string, linkRoots ...string) fileserver.Dir {
	d := site(top)
	d.PHP, d.Access = true, d.Access.ForPHP(linkRoots, true)
	return d
}

// expectResults checks for each path a part of "runs NAME", or of the status and the reason for it. header has names and values.
func expectResults(t *testing.T, d fileserver.Dir, wants map[string]string, header ...string) {
	t.Helper()
	for path, want := range wants {
		var got string
		r := httptest.NewRequest("GET", path, nil)
		for line := range slices.Chunk(header, 2) {
			r.Header.Set(line[0], line[1])
		}
		if script, res := d.ScriptOrFile(r); script != nil {
			got = "runs " + script.Name + "; " + cmp.Or(script.GuardReason, "for all")
		} else {
			res.Body.Close()
			got = fmt.Sprint(res.StatusCode, " ", res.Header.Get(httpmsg.FileHidden))
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
}

func writeHtaccess(t *testing.T, dir, text string) {
	must(t, os.WriteFile(dir+"/.htaccess", []byte(text), 0o644))
}

func TestChangedHtaccessAppliesAtOnce(t *testing.T) {
	d := phpSite(tree(t, "srv/site/a/b/x", "srv/site/a/b/y"))
	for _, name := range []string{"x", "y", "x"} { // the size stays, and the time may
		writeHtaccess(t, d.Path+"/a", denial+"<Files "+name+">\nRequire all granted\n</Files>")
		wants := map[string]string{"/a/b/x": "404", "/a/b/y": "404"}
		wants["/a/b/"+name] = "200"
		expectResults(t, d, wants)
	}
}

func TestHtaccessClosesTheRequestedPathBelowTheTop(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php", "srv/site/data/index.php", "srv/site/data/a/index.html", "srv/site/media -> data/a"))
	writeHtaccess(t, d.Path+"/data", denial)
	const closed = `404 "data/.htaccess" denies it`
	expectResults(t, d, map[string]string{"/data/": closed, "/data/index.php/x": closed, "//d%61ta/a/": closed,
		"/": "runs /index.php", "/data": "runs /index.php", "/media/": "200"})
	d.Access = d.Access.ForPHP(nil, false)
	expectResults(t, d, map[string]string{"/data/": "runs /data/index.php", "/data/a/": "200"})
}

func TestFrontControllerGetsTheRulesOfTheRequestedPath(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php", "srv/site/admin/a/x", "srv/site/vendor/x", "srv/site/sub/x", "srv/site/api/x"))
	writeHtaccess(t, d.Path+"/admin", "Require valid-user\n<Files *.json>\n"+denial+"</Files>\n<Files login>\nRequire all granted\n</Files>")
	writeHtaccess(t, d.Path+"/api", "<Files keys>\nRequire local\n</Files>")
	writeHtaccess(t, d.Path+"/vendor", denial+"php_flag engine off")
	writeHtaccess(t, d.Path+"/sub", "Deny from 192.0.2.1")
	d.WhyHidden(httptest.NewRequest("GET", "/sub/x", nil), nil)
	if got := d.Ignored(); len(got) > 0 {
		t.Errorf("an explanation has noted %v", got)
	}
	const guarded, open = `runs /index.php; "admin/.htaccess" admits only`, "runs /index.php; for all"
	expectResults(t, d, map[string]string{"/admin": guarded, "/admin/": guarded, "//admin%2Fusers/7": guarded, "/admin/a/x/y": guarded,
		"/admin/users.json": guarded, "/admin/users/login": guarded, "/admin/" + strings.Repeat("a", 300): guarded, "/admin/gone.php": guarded,
		"/admin/login": open, "/admin/login/reset": open, "/administration": open, "/vendor/login": open, "/sub/secret": open,
		"/api/keys/7": "admits only", "/api/users": open})
	if got := fmt.Sprint(d.Ignored()); got != "map[sub/.htaccess:1]" {
		t.Errorf("the ignored files are %s", got)
	}
	d.Access = d.Access.ForPHP(nil, false)
	expectResults(t, d, map[string]string{"/admin/users": open})
}

func TestTopHtaccessAppliesToFilesScriptsAndMissingPaths(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php", "srv/site/login.php", "srv/site/api.php", "srv/site/a.sql", "srv/site/a.css",
		"srv/site/cron/index.php", "srv/site/vendor/x"))
	writeHtaccess(t, d.Path, "RewriteEngine On\nRewriteRule ^(cron/|api.php/keys|$) - [F]\nRewriteRule \\.bak$ - [F]\nRemoveHandler .php\n"+
		"<Files *.sql>\n"+denial+"</Files>\n<Files login.php>\nRequire local\n</Files>")
	writeHtaccess(t, d.Path+"/vendor", denial)
	const byRewrite, open = `404 ".htaccess" denies it in line`, "runs /index.php; for all"
	expectResults(t, d, map[string]string{"/a.css": "200", "/a.sql": `404 ".htaccess" denies it;`, "/login.php/x": `".htaccess" admits only`,
		"/": byRewrite, "/cron/": byRewrite, "//cr%6fn/missing": byRewrite, "/api.php/keys": byRewrite, "/a/" + strings.Repeat("a", 5000) + ".bak": byRewrite,
		"/./cron/missing": byRewrite, "/api.php/./keys": byRewrite,
		"/api.php/users": "runs /api.php; for all", "/page": open, "/vendor/login": open, "/missing.sql": open})
}

func TestFrontControllerOfARouteObeysHtaccess(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php", "srv/site/office/index.php", "srv/site/office/a.css", "srv/site/closed/index.php",
		"srv/site/refused/index.php", "srv/site/staff/index.php", "srv/site/off/index.php", "srv/site/.hidden/index.php", "srv/site/a b.php"))
	writeHtaccess(t, d.Path+"/office", "RewriteEngine On\nRewriteRule ^logs/ - [F]")
	writeHtaccess(t, d.Path+"/closed", denial)
	writeHtaccess(t, d.Path+"/refused", "RewriteEngine On\nRewriteRule \\.php$ - [F]")
	writeHtaccess(t, d.Path+"/staff", "Require valid-user")
	writeHtaccess(t, d.Path+"/off", "php_flag engine off")
	for _, c := range []struct{ front, path, want string }{
		{"/office/index.php", "/office/orders/7", "runs /office/index.php; for all"},
		{"/office/index.php", "/office/a.css", "200"},
		{"/office/index.php", "/office/logs/today", `404 "office/.htaccess" denies it in line 2`},
		{"/office/index.php", "/staff/x", `"staff/.htaccess" admits only`},
		{"/a%20b.php", "/x", "runs /a b.php"},
		{"/closed/index.php", "/x", `404 "closed/.htaccess" denies it`},
		{"/refused/index.php", "/x", `404 "refused/.htaccess" denies it in line 2`},
		{"/off/index.php", "/x", "turns PHP off"},
		{"/staff/index.php", "/x", `runs /staff/index.php; "staff/.htaccess" admits only`},
		{"/.hidden/index.php", "/x", "runs /index.php"},
		{"/gone.php", "/x", "runs /index.php"},
	} {
		expectResults(t, d, map[string]string{c.path: c.want}, httpmsg.FileFront, c.front)
	}
	expectResults(t, d, map[string]string{"/office/x": "runs /office/index.php"}, httpmsg.FileFront, "/office/index.php", httpmsg.FileOpened, "/office")
	expectResults(t, d, map[string]string{"/office/x": "404"}, httpmsg.FileFront, "/gone.php", httpmsg.FileOpened, "/office")
	expectResults(t, d, map[string]string{"/office/x": "404"}, httpmsg.FileFront, "/index.php", httpmsg.FileOpened, "/office")
}

func TestDotSegmentsAddNoHtaccess(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php", "srv/site/a/index.html"))
	writeHtaccess(t, d.Path, "php_value memory_limit 1G") // it would be named below the top
	expectResults(t, d, map[string]string{"/./././page": "runs", "/.": "runs", "/./a/": "404"})
	if got := d.Ignored(); len(got) > 0 {
		t.Errorf("requests have noted %v", got)
	}
}

func TestOpenedPathLiftsOnlyTheGuardOfTheWholeSite(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php", "srv/site/a.css", "srv/site/login.php", "srv/site/staff/a.css"))
	writeHtaccess(t, d.Path, "Require ip 192.0.2.1\n<Files login.php>\nRequire valid-user\n</Files>")
	writeHtaccess(t, d.Path+"/staff", "Deny from all\nAllow from 192.0.2.2")
	for path, isLifted := range map[string]bool{"/a.css": true, "/hook": true, "/login.php": false, "/staff/a.css": false, "/staff/hook": false} {
		r, hasNoGuard := httptest.NewRequest("GET", path, nil), func(string) bool { return false }
		before := d.WhyHidden(r, hasNoGuard)
		r.Header.Set(httpmsg.FileOpened, path)
		if after := d.WhyHidden(r, hasNoGuard); before == "" || isLifted != (after == "") {
			t.Errorf("%s is hidden because %q, and with the route because %q", path, before, after)
		}
	}
}

func TestTopHtaccessClosesTheSite(t *testing.T) {
	app, pictures := phpSite(tree(t, "srv/site/index.php")), phpSite(tree(t, "srv/site/a.png"))
	const onlyPictures = denial + "<Files *.png>\nRequire all granted\n</Files>"
	for _, c := range []struct {
		site       fileserver.Dir
		text, want string
	}{
		{app, "<Files login.php>\nRequire valid-user\n</Files>", "{ false false}"},
		{app, "Require valid-user", "--allow true false}"},
		{app, onlyPictures, "rules) false true}"},
		{app, strings.Repeat("\n", 1<<20+1), "1 MB false false}"},
		{pictures, onlyPictures, "{ false false}"},
		{pictures, denial, "rules) false true}"},
		{pictures, "<Files *.php>\nRequire local\n</Files>", "{ false false}"},
		{pictures, "Require local", "--allow true false}"},
	} {
		writeHtaccess(t, c.site.Path, c.text)
		if got := fmt.Sprint(c.site.ClosedByTop()); !strings.HasSuffix(got, c.want) {
			t.Errorf("%.60q: got %s, want %s", c.text, got, c.want)
		}
	}
}

func TestUploadsDoNotRun(t *testing.T) {
	d := phpSite(tree(t, "srv/site/a/Uploads/b/x.php", "srv/site/a/Uploads/own.php", "srv/site/media -> a/Uploads", "srv/site/store/x.php",
		"srv/site/uploads -> store", "srv/site/images/index.php", "srv/site/images/a.png"))
	writeHtaccess(t, d.Path+"/images", "php_flag engine off")
	if os.Geteuid() == 0 {
		must(t, os.Chown(d.Path+"/a/Uploads/b/x.php", 33, 33))
		must(t, os.Chown(d.Path+"/store/x.php", 33, 33))
		expectResults(t, d, map[string]string{"/a/Uploads/own.php": "runs"})
	}
	const foreign, off = "404 a script below a directory named uploads", `404 "images/.htaccess" turns PHP off in line 1`
	expectResults(t, d, map[string]string{"/a/Uploads/b/x.php/y": foreign, "/media/b/x.php": foreign, "/uploads/x.php": foreign, "/store/x.php": "runs",
		"/images/": off, "/images/index.php/x": off, "/images/a.png": "200"})
}

func TestDeniedIndexScriptLeavesTheIndexPage(t *testing.T) {
	d := phpSite(tree(t, "srv/site/a/index.php", "srv/site/a/index.html", "srv/site/a/b/index.php"))
	writeHtaccess(t, d.Path+"/a", "<Files *.php>\n"+denial+"</Files>")
	expectResults(t, d, map[string]string{"/a/": "200", "/a": "301", "/a/index.php": "404", "/a/b/": "denies it"})
}

func TestUnreadableHtaccessIsAProblemUntilItIsMended(t *testing.T) {
	d := phpSite(tree(t, "srv/site/a/x"))
	writeHtaccess(t, d.Path+"/a", strings.Repeat("\n", 1<<20+1)) // root ignores permissions
	expectResults(t, d, map[string]string{"/a/x": `404 "a/.htaccess" cannot be read`})
	before := d.Problem()
	writeHtaccess(t, d.Path+"/a", "")
	if after := d.Problem(); !strings.Contains(before, "chmod") || after != "" {
		t.Errorf("the problem is %q, and then %q", before, after)
	}
}

func TestLinksLeadOnlyIntoLinkRoots(t *testing.T) {
	top := tree(t, "share/a.css", "share/.env", "share/own.php", "share/upload.php", "share2/a.css", "etc/a.css", "etc/a.php", "pop/key", "pop/a/b",
		"srv/site/all -> @", "srv/site/env -> @/share/.env", "srv/site/source -> @/etc/a.php")
	d := phpSite(top, top+"/share", top+"/etc/a.css", top+"/etc/a.php", top+"/pop")
	d.Access = d.Access.Except([]string{top + "/pop/key"})
	if os.Geteuid() == 0 {
		must(t, os.Chown(top+"/share/upload.php", 33, 33))
		expectResults(t, d, map[string]string{"/all/share/own.php": "runs"})
	}
	expectResults(t, d, map[string]string{"/all/share/a.css": "200", "/all/etc/a.css": "200", "/all/share/upload.php": "if root owns it",
		"/all/share2/a.css": "php_link_roots", "/env": "404", "/source": "404", "/all/pop/a/b": "404"})
	d.PHP = false
	if status := request(d, "GET", "/all/share/a.css").Code; status != 404 {
		t.Errorf("without PHP a link gets %d", status)
	}
}

func TestSurveyNamesRefusedLinksAndIgnoredRules(t *testing.T) {
	top := tree(t, "code/index.php", "share/office/x", "srv/site/index.php -> @/code/index.php", "srv/site/lib -> @/share",
		"srv/site/loop -> .", "srv/site/data/out -> @/code", "srv/site/odd/.htaccess/x", "srv/site/data/env/x")
	d := phpSite(top, top+"/share")
	writeHtaccess(t, d.Path, "Deny from 192.0.2.1")
	writeHtaccess(t, d.Path+"/data", denial)
	writeHtaccess(t, d.Path+"/data/env", "Require env known")
	writeHtaccess(t, d.Path+"/lib/office", "Require ip 192.0.2.1")
	want := "{[index.php -> " + top + "/code/index.php] map[.htaccess:1] [lib/office/.htaccess] [data/env/.htaccess:1] [odd/.htaccess] false}"
	if got := fmt.Sprint(d.Survey(t.Context())); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := d.Problem(); !strings.Contains(got, "php_link_roots") {
		t.Errorf("the problem is %q", got)
	}
}

func TestSurveyNamesEachHtaccessThatLeavesTooMuchPublic(t *testing.T) {
	d := phpSite(tree(t, "srv/site/a/x", "srv/site/closed/deep/a/x"))
	writeHtaccess(t, d.Path+"/closed", "<Files *>\n"+denial+"</Files>")
	const inOpen, inClosed, grant = "a/.htaccess", "closed/deep/a/.htaccess", "<Files logo.png>\nRequire all granted\n</Files>\n"
	for text, want := range map[string]string{
		denial + grant:             "",
		grant + "SetHandler other": inOpen + " " + inClosed,
		"RemoveHandler .php":       "",
		"RemoveHandler .phtml":     inOpen,
		"Deny from 192.0.2.1":      inOpen,
		"ExpiresActive On":         "",
	} {
		writeHtaccess(t, d.Path+"/a", text)
		writeHtaccess(t, d.Path+"/closed/deep/a", text)
		if got := strings.Join(slices.Sorted(maps.Keys(d.Survey(t.Context()).Ignored)), " "); got != want {
			t.Errorf("%q: the survey names %q, want %q", text, got, want)
		}
	}
}

func TestSurveyWithoutHtaccessNamesOnlyAFileThatRestricts(t *testing.T) {
	d := phpSite(tree(t, "srv/site/index.php"))
	d.Access = d.Access.ForPHP(nil, false)
	for text, want := range map[string]int{
		"RewriteEngine On\nRewriteRule . /index.php [L]": 0,
		"RewriteRule ^vendor/ - [L,F]":                   1,
		"<Files debug.log>\n" + denial + "</Files>":      1,
		"Require valid-user":                             1,
	} {
		writeHtaccess(t, d.Path, text)
		if got := d.Survey(t.Context()).Ignored; len(got) != want {
			t.Errorf("%q: the survey names %v", text, got)
		}
	}
}
