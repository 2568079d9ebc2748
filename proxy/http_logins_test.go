package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"golang.org/x/crypto/bcrypt"
)

// visitBehindCDN returns a browser for a site with routes. X-Forwarded-For names its address.
func visitBehindCDN(t *testing.T, routes ...string) browser {
	cfg := setup{Forwarders: loopback, quiet: true, targets: []target{webBackend(t, "a", describing)}}
	return startSites(t, cfg, withRoutes(t, site("web"), routes...)).browser(t, "HTTP/2.0")
}

func TestOnlyGuessesLeadToABan(t *testing.T) {
	b := visitBehindCDN(t, "/ user=a:HASH user=b:HASH user=c:HASH rate_limit=3/1h ban=24h")
	for client, c := range map[string]struct {
		challenges int // requests without a password, which come first
		login      func(i int) string
		banned     bool
	}{
		"192.0.2.1": {1, func(int) string { return "a:secret" }, false},
		"192.0.2.2": {3, func(i int) string { return "abc"[i%3:i%3+1] + ":secret" }, false}, // none is ever checked
		"192.0.2.3": {0, func(i int) string { return fmt.Sprint("a:", i) }, true},
		"192.0.2.4": {0, func(i int) string { return fmt.Sprint(i, ":secret") }, true},
	} {
		for range c.challenges {
			b.get(t, "/", "X-Forwarded-For", client).expect(t, 401, "")
		}
		var page sync.WaitGroup
		for i := range 30 {
			page.Go(func() { b.get(t, "/", "X-Forwarded-For", client, "Authorization", basic(c.login(i))) })
		}
		page.Wait()
		wait := b.get(t, "/favicon.ico", "X-Forwarded-For", client).expect(t, 429, "").header.Get("Retry-After")
		if banned := len(wait) == len("86400"); banned != c.banned {
			t.Errorf("%s must wait %s s", client, wait)
		}
	}
}

// TestPicturesElsewhereLeadToNoBan: a browser first sends the password that it has for the picture's directory
// (RFC 7617, 2.2). That may be none, or that of another realm.
func TestPicturesElsewhereLeadToNoBan(t *testing.T) {
	other, _ := bcrypt.GenerateFromPassword([]byte("other"), bcrypt.MinCost)
	for _, c := range []struct {
		page, login string
		ofPictures  []string
	}{
		{"/news/a", "a:secret", nil},
		{"/admin", "b:secret", []string{"Authorization", basic("b:secret")}},
		{"/admin", "a:other", []string{"Authorization", basic("a:other")}},
	} {
		b := visitBehindCDN(t, "/ user=a:HASH rate_limit=3/1h ban=24h", "/admin user=b:HASH user=a:"+string(other))
		b.get(t, c.page, "Authorization", basic(c.login)).expect(t, 200, "")
		for range 10 {
			b.get(t, "/pictures/a.png", c.ofPictures...)
		}
		if wait := b.get(t, c.page).expect(t, 429, "").header.Get("Retry-After"); len(wait) == len("86400") {
			t.Errorf("%s is banned for %s s", c.login, wait)
		}
	}
}

func TestExceptFreesOnlyFromItsOwnRoute(t *testing.T) {
	const except = " except=192.0.2.0/24"
	b := visitBehindCDN(t, "/a user=a:HASH"+except, "/a/own user=b:HASH", "/a/own/x user=c:HASH"+except, "/a/own/open user=off rate_limit=1/1h"+except,
		"/a/own/limit rate_limit=1/1h"+except, "/b rate_limit=1/1h", "/b/x rate_limit=9/1h"+except, "/c allow=198.51.100.0/24 user=a:HASH"+except,
		"/d user=a:HASH", "/d.json user=a:HASH"+except)
	for path, want := range map[string][2]int{
		"/a": {200, 200}, "/a.json": {200, 200}, "/a/own": {401, 401}, "/a/own/x": {401, 401}, "/a/own/open": {200, 200},
		"/a/own/limit": {401, 401}, "/b/x": {200, 429}, "/c": {403, 403}, "/d.json": {401, 401},
	} {
		ask := func() int { return b.get(t, path, "X-Forwarded-For", "192.0.2.7").status }
		if got := [2]int{ask(), ask()}; got != want {
			t.Errorf("%s: %v, want %v", path, got, want)
		}
	}
	b.get(t, "/a", "X-Forwarded-For", "192.0.3.7").expect(t, 401, "")
	a := b.get(t, "/a", "X-Forwarded-For", "192.0.2.7", "Authorization", basic("a:secret")).expect(t, 200, "")
	if a.header.Get("Cache-Control") != "private" || strings.Contains(a.text, "Authorization") {
		t.Errorf("an excepted client gets %v, and the app\n%s", a.header, a.text)
	}
}

func TestEachRouteWithUsersIsARealm(t *testing.T) {
	b := visitBehindCDN(t, "/ user=a:HASH", `/"x" user=b:HASH`, `/"x"/y max_body=1MB`)
	for path, realm := range map[string]string{"/a": "restricted", "/%22x%22/y/z": "restricted /%22x%22"} {
		if got := b.get(t, path).header.Get("Www-Authenticate"); got != `Basic realm="`+realm+`", charset="UTF-8"` {
			t.Errorf("%s: %s", path, got)
		}
	}
}

func TestPreflightNeedsNoPasswordAndNoLimit(t *testing.T) {
	b := visitBehindCDN(t, "/api user=a:HASH rate_limit=1/1h response_header=Access-Control-Allow-Origin:*", "/api/in allow=192.0.2.1", "/api/old redirect=/new")
	for path, status := range map[string]int{"/api": 204, "/api/old": 204, "/api/in": 403, "/open": 200} {
		a := b.do(t, "OPTIONS", path, nil, "Origin", "https://app.example", "Access-Control-Request-Method", "PUT").expect(t, status, "")
		if status == 204 && a.header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("%s: %v", path, a.header)
		}
	}
	b.do(t, "OPTIONS", "/api", nil, "Origin", "https://app.example").expect(t, 401, "")
}

// TestPasswordReachesNoApp: browsers send it to all paths in the directory of the login (RFC 7617, 2.2).
func TestPasswordReachesNoApp(t *testing.T) {
	other, _ := bcrypt.GenerateFromPassword([]byte("other"), bcrypt.MinCost)
	b := visitBehindCDN(t, "/admin user=a:HASH", "/admin/hook user=off", "/stats user=a:"+string(other))
	for login, passes := range map[string]bool{"a:secret": false, "a:other": false, "a:own": true, "b:secret": true, "off:": true} {
		for _, path := range []string{"/api", "/admin/hook"} {
			if a := b.get(t, path, "Authorization", basic(login)).expect(t, 200, ""); strings.Contains(a.text, basic(login)) != passes {
				t.Errorf("for %s the app gets\n%s", login, a.text)
			}
		}
	}
	for _, path := range []string{"/api", "/admin"} {
		for i := 0; b.get(t, path, "Authorization", basic(fmt.Sprint("a:", i))).status != http.StatusTooManyRequests; i++ {
			if i == 200 {
				t.Fatalf("guessing at %s is not slowed", path)
			}
		}
	}
	b.get(t, "/api", "Authorization", basic("a:own")).expect(t, 200, basic("a:own"))
}

func TestAppAndLogLearnTheUser(t *testing.T) {
	service := withRoutes(t, site("web"), "/ user=zoë:HASH request_header=X-User:{user}", "/open user=off")
	service.AccessLog = true
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, service)
	b := r.browser(t, "HTTP/2.0")
	b.get(t, "/", "Authorization", basic("zoë:secret"), "X-User", "forged").expect(t, 200, "X-User: zoë\r")
	eventually(t, "the log names the user", func() bool { return strings.Contains(r.log.String(), `"user":"zoë"`) })
	if a := b.get(t, "/open", "Authorization", basic("zoë:wrong"), "X-User", "forged").expect(t, 200, ""); strings.Contains(a.text, "X-User") {
		t.Errorf("without a login the app gets\n%s", a.text)
	}
}

func TestUserCannotBeForgedAtAnotherPath(t *testing.T) {
	service := withRoutes(t, site("web"), "/admin user=ann:HASH request_header=X-User:{user}")
	b := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, service).browser(t, "HTTP/1.1")
	b.get(t, "/admin.json", "Authorization", basic("ann:secret"), "X-User", "forged").expect(t, 200, "X-User: ann\r")
	for _, name := range []string{"X-User", "x_user"} {
		if a := b.get(t, "/api", name, "forged").expect(t, 200, ""); strings.Contains(a.text, "forged") {
			t.Errorf("at a path without the route the app gets\n%s", a.text)
		}
	}
}

func TestHeaderWithTheUserIsALogin(t *testing.T) {
	for _, name := range []string{"X-User", "X-Forwarded-User", "Via"} { // from a client, the last two are none
		s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", public)
			fmt.Fprint(w, "for ", r.Header.Get(name))
		}, "/ user=ann:HASH user=bob:HASH request_header="+name+":{user}")
		for _, user := range []string{"ann", "bob", "ann", "bob"} {
			s.get(t, "/", "Authorization", basic(user+":secret")).expect(t, 200, "for "+user)
			s.awaitBackground(t)
		}
	}
}

// TestRestrictedAnswersLeaveAsPrivate: public and s-maxage let a cache share the answer to a login (RFC 9111, 3.5).
// A CDN that finds a header of its own ignores Cache-Control (RFC 9213, 2.2).
func TestRestrictedAnswersLeaveAsPrivate(t *testing.T) {
	s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, _ *http.Request) {
		h := w.Header()
		h["Cache-Control"], h["X-Accel-Expires"] = []string{"Public, max-age=600", "s-maxage=900,immutable"}, []string{"9"}
		h["Cdn-Cache-Control"], h["Surrogate-Control"] = []string{"max-age=9"}, []string{"max-age=9"}
	}, "/team user=a:HASH", "/office allow=127.0.0.0/8", `/office/marked response_header="Cache-Control: public, max-age=5"`)
	const closed = " [private, no-store] [private, no-store] []"
	for path, want := range map[string]string{
		"/team": "[private, max-age=600, immutable]" + closed, "/office": "[private, max-age=600, immutable]" + closed,
		"/office/marked": "[private, max-age=5]" + closed, "/": "[Public, max-age=600 s-maxage=900,immutable] [max-age=9] [max-age=9] [9]",
	} {
		for _, status := range []string{"stored", "hit"} {
			h := s.get(t, path, "Authorization", basic("a:secret")).expectCache(t, status).header
			if got := fmt.Sprint(h["Cache-Control"], h["Cdn-Cache-Control"], h["Surrogate-Control"], h["X-Accel-Expires"]); got != want {
				t.Errorf("%s, %s: %s, want %s", path, status, got, want)
			}
		}
	}
}
