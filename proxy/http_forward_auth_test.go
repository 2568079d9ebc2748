package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

const ssoRoute = "/ forward_auth=sso/check?a=1 copy_headers=Remote-User,Remote-Groups"

// asAnn passes sampleLoginServer.
var asAnn = []string{"Accept-Language", "ann"}

// startWithLoginServer returns a browser at a site whose app sends each request back.
func startWithLoginServer(t *testing.T, sso http.HandlerFunc, routes ...string) (webRelay, browser) {
	targets := []target{webBackend(t, "a", describing), webBackend(t, "b", sso).of("sso")}
	r := startSites(t, setup{targets: targets}, withRoutes(t, site("web"), routes...))
	return r, r.browser(t, "HTTP/1.1")
}

func (a answer) expectWithout(t *testing.T, part string) answer {
	t.Helper()
	if strings.Contains(a.text, part) {
		t.Errorf("%q is in %q", part, a.text)
	}
	return a
}

func TestLoginServerGetsOnlyWhatItMustJudge(t *testing.T) {
	_, b := startWithLoginServer(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		describing(w, r)
	}, ssoRoute+` request_header="X-Key: hush"`, "/v1 to=web strip", "/team user=ann:HASH")
	headers := []string{"Cookie", "a=1", "Authorization", "Bearer t", "Connection", "Upgrade", "Expect", "100-continue"}
	for name := range strings.FieldsSeq("Upgrade Range Accept-Encoding If-Match Content-Type X_Original_Uri X-Forwarded-Uri remote_user") {
		headers = append(headers, name, "hush")
	}
	a := b.do(t, http.MethodPut, "/v1/a%20b?c", strings.NewReader("hush"), headers...).expectWithout(t, "hush").expectWithout(t, "Expect")
	for _, line := range []string{"GET /check?a=1 ", "Cookie: a=1", "Bearer t", "X-Forwarded-Method: PUT", "X-Forwarded-Uri: /v1/a%20b?c\r"} {
		a.expect(t, 403, line)
	}
	b.get(t, "/team").expect(t, 401, "password")
	for _, path := range []string{"/", "/team"} {
		b.get(t, path, "Authorization", basic("ann:secret")).expect(t, 403, "GET /check").expectWithout(t, "Basic")
	}
}

func TestOnlyTheLoginServerGetsTheSpellingOfTheRoutes(t *testing.T) {
	_, b := startWithLoginServer(t, func(w http.ResponseWriter, r *http.Request) {
		h := r.Header
		w.Header().Set("Remote-User", h.Get("X-Forwarded-Method")+" "+h.Get("X-Forwarded-Host")+h.Get("X-Forwarded-Uri"))
		if r.Host != h.Get("X-Forwarded-Host") {
			t.Errorf("Host is %s in %v", r.Host, h)
		}
	}, ssoRoute)
	for _, c := range []struct{ method, host, target, want string }{
		{"GET", "WEB.example.", "/Wiki", "GET web.example/Wiki"},
		{"GET", "web.Example.:443", "/", "GET web.example:443/"},
		{"GET", "web.example:", "/", "GET web.example/"},
		{"deLete", "web.example", "/", "DELETE web.example/"},
		{"GET", "web.example", "/%68%52%2d%31/%7Ea%2Eb?%61", "GET web.example/hR-1/%7Ea.b?%61"},
		{"GET", "web.example", "/a%2fb%3F%2561%40%C3%A4", "GET web.example/a%2fb%3F%2561%40%C3%A4"},
	} {
		b.do(t, c.method, c.target, nil, "Host", c.host).expect(t, 200, "Remote-User: "+c.want+"\r").
			expect(t, 200, c.method+" "+c.target+" ").expect(t, 200, "X-Forwarded-Host: "+c.host+"\r")
	}
}

func TestLoginServerMustAdmitBothSpellings(t *testing.T) {
	admitted := []string{"OPTIONS /", "GET /public", "delete /", "GET /%61dmin", "GET /%7Eann/a%2Fb%20c?signature=%41"}
	_, b := startWithLoginServer(t, func(w http.ResponseWriter, r *http.Request) {
		if line := r.Header.Get("X-Forwarded-Method") + " " + r.Header.Get("X-Forwarded-Uri"); !slices.Contains(admitted, line) {
			http.Error(w, "log in for "+line, http.StatusUnauthorized)
		}
	}, ssoRoute)
	b.get(t, "/%7Eann/a%2Fb%20c?signature=%41").expect(t, 200, "")
	for _, c := range []struct{ method, target, refused string }{
		{"options", "/", "options /"},
		{"GET", "/%70ublic", "GET /%70ublic"},
		{"delete", "/", "DELETE /"},
		{"GET", "/%61dmin", "GET /admin"},
		{"GET", "/users/a%2Eb", "GET /users/a%2Eb"}, // the page to return to
	} {
		b.do(t, c.method, c.target, nil).expect(t, 401, "log in for "+c.refused)
	}
}

func TestPreflightPassesOnlyARequestToLogIn(t *testing.T) {
	for status, want := range map[int]int{200: 200, 303: 204, 401: 204, 403: 403, 404: 404, 429: 429, 500: 502} {
		_, b := startWithLoginServer(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Set-Cookie", "state=1")
			w.WriteHeader(status)
		}, ssoRoute+anyOrigin+" rate_limit=1/1h")
		if a := b.preflight(t, "/").expect(t, want, ""); want == 204 {
			a.expectSetCookies(t)
		}
		b.preflight(t, "/").expect(t, 429, "")
	}
}

func TestAppGetsTheCopiedHeaders(t *testing.T) {
	_, b := startWithLoginServer(t, sampleLoginServer, ssoRoute+` request_header="X-Name: {user}"`, "/open forward_auth=off")
	headers := append([]string{"Remote_User", "root", "Remote-Groups", "root", "Connection", "Remote-User"}, asAnn...)
	b.do(t, http.MethodPost, "/", strings.NewReader("the body"), headers...).expectWithout(t, "root").expectWithout(t, "X-Forwarded-User").
		expect(t, 200, "Remote-User: ann").expect(t, 200, "X-Name: ann").expect(t, 200, "the body")
	b.get(t, "/open", headers...).expect(t, 200, "GET /open").expectWithout(t, "Remote")
}

func TestAuthorizationIsReplacedOnlyWhereItIsCopied(t *testing.T) {
	sso := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Authorization", r.Header.Get("Authorization")+"-new")
	}
	_, b := startWithLoginServer(t, sso, ssoRoute, `/api forward_auth=sso/ copy_headers=Authorization request_header="X-Name: {user}"`)
	b.get(t, "/", "Authorization", "token").expect(t, 200, "Authorization: token\r")
	b.get(t, "/api", "Authorization", "token").expect(t, 200, "Authorization: token-new\r").expectWithout(t, "X-Name")
}

func TestRequestPassesTheServersOfAllCoveringRoutes(t *testing.T) {
	_, b := startWithLoginServer(t, sampleLoginServer, "/ forward_auth=sso/?only=ann", "/bob forward_auth=sso/?only=bob", "/ann forward_auth=sso/?only=ann")
	b.get(t, "/bob", "Accept-Language", "bob").expect(t, 200, "")
	b.get(t, "/bob.json", "Accept-Language", "bob").expect(t, 401, "")
	b.get(t, "/bob.json", asAnn...).expect(t, 401, "")
	b.get(t, "/ann.json", asAnn...).expect(t, 200, "").expectSetCookies(t, "session=ann") // it was asked once
}

func (a answer) expectSetCookies(t *testing.T, want ...string) answer {
	t.Helper()
	if got := a.header["Set-Cookie"]; !slices.Equal(got, want) {
		t.Errorf("the cookies are %q, want %q", got, want)
	}
	return a
}

func TestClientGetsItsOwnCookiesOfTheLoginServer(t *testing.T) {
	r := wayToPage{routes: "/ forward_auth=sso/"}.start(t, noGuard, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/logout":
			w.Header().Set("Set-Cookie", "session=")
		case "/socket":
			upgrading(w, r)
		default:
			greeting(w, r)
		}
	})
	b := r.browser(t, "HTTP/1.1")
	b.get(t, "/logout", asAnn...).expectSetCookies(t, "session=ann", "session=")
	b.get(t, "/", asAnn...).expectCache(t, "stored")
	b.get(t, "/", "Accept-Language", "bob").expectCache(t, "hit").expectSetCookies(t, "session=bob")
	res, err := b.open(t, http.MethodGet, "/socket", nil, "Accept-Language", "ann", "Connection", "Upgrade", "Upgrade", "websocket")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	answer{status: res.StatusCode, header: res.Header}.expect(t, 101, "").expectSetCookies(t, "session=ann")
}

func TestResponsesOfALoginServer(t *testing.T) {
	longest := strings.Repeat("x", 256<<10)
	for name, c := range map[string]struct {
		status, length int // a length of 0 is that of the body
		body           string
		want           int
		wantText       string
	}{
		"text that is called HTML": {status: 200, body: "OK", want: 200, wantText: "GET / "},
		"no content":               {status: 204, want: 200, wantText: "GET / "},
		"longest body":             {status: 202, body: longest, want: 200, wantText: "GET / "},
		"redirect":                 {status: 302, body: "log in", want: 302, wantText: "log in"},
		"refusal with a page":      {status: 401, body: "<html>log in", want: 401, wantText: "<html>log in"},
		"page":                     {status: 200, body: "\r\n<!doctype html>", want: 502, wantText: "web page"},
		"page with a BOM":          {status: 200, body: "\ufeff<html>", want: 502, wantText: "web page"},
		"page in gzip":             {status: 200, body: "\x1f\x8b\x08", want: 502, wantText: "web page"},
		"too long":                 {status: 200, body: longest + "x", want: 502, wantText: "256 KB"},
		"cut":                      {status: 200, length: 9, body: "OK", want: 502, wantText: "login server"},
		"upgrade":                  {status: 101, want: 502, wantText: "login server"},
		"server error":             {status: 500, body: "trace", want: 502, wantText: "login server"},
	} {
		t.Run(name, func(t *testing.T) {
			_, b := startWithLoginServer(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "text/html")
				w.Header().Set("Cache-Control", public)
				w.WriteHeader(http.StatusEarlyHints)
				w.Header().Set("Content-Length", fmt.Sprint(max(c.length, len(c.body))))
				w.WriteHeader(c.status)
				fmt.Fprint(w, c.body)
			}, ssoRoute)
			a := b.get(t, "/").expect(t, c.want, c.wantText).expectWithout(t, "trace")
			if c.want != 200 && !strings.Contains(a.header.Get("Cache-Control"), "no-store") {
				t.Errorf("the refusal may be cached: %v", a.header)
			}
		})
	}
}

func TestFallbackOfALoginServerAdmitsNoClient(t *testing.T) {
	r, b := startWithLoginServer(t, saying("back soon"), "/ forward_auth=gone/")
	r.setServices(nil, mesh.Service{App: "gone", Fallback: "sso"})
	b.get(t, "/").expect(t, 503, "login server")
	r.setServices(nil, mesh.Service{App: "gone", SendTo: []mesh.Share{{App: "sso", Parts: mesh.AllParts}}})
	b.get(t, "/").expect(t, 200, "GET / ")
}

func TestReplayByALoginServerIsNoAdmission(t *testing.T) {
	replica := webBackend(t, "b", func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Fly-Replay", "instance=c") })
	targets := []target{webBackend(t, "a", describing), replica.of("sso"), webBackend(t, "c", sampleLoginServer).of("sso").at(1)}
	service := withRoutes(t, site("web"), ssoRoute)
	startSites(t, setup{targets: targets}, service).browser(t, "HTTP/2.0").get(t, "/").expect(t, 502, "--replay")
	service.Replay = true
	b := startSites(t, setup{targets: targets}, service).browser(t, "HTTP/2.0")
	b.get(t, "/").expect(t, 401, "")
	b.get(t, "/", asAnn...).expect(t, 200, "Remote-User: ann")
}

func TestAppWithOneSlotCanBeItsOwnLoginServer(t *testing.T) {
	app := webBackend(t, "a", describing)
	app.hard = 1
	r := startSites(t, setup{targets: []target{app}}, withRoutes(t, site("web"), "/ forward_auth=web/check"))
	r.browser(t, "HTTP/2.0").get(t, "/a").expect(t, 200, "GET /a ")
}

// loginScript is sampleLoginServer as a front controller.
type loginScript struct{}

func (loginScript) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.URL.Path == "/missing" || slices.Contains(r.Header[httpmsg.FileClosed], httpmsg.FileFrontScript) {
		w.WriteHeader(http.StatusNotFound)
	}
	sampleLoginServer(w, r)
	return w.Result(), nil
}

func TestDirectoryIsALoginServerOnlyWithPHP(t *testing.T) {
	for _, c := range []struct {
		php, path string
		want      int
	}{{"", "/check", 503}, {"", "/missing", 503}, {"unix:/run/php.sock", "/check", 200}} {
		targets := []target{webBackend(t, "a", describing), deadBackend(t, "b").of("sso")}
		cfg := Config{Directory: func(*mesh.Backend) http.RoundTripper { return loginScript{} }}
		r := startSites(t, setup{Config: cfg, targets: targets}, withRoutes(t, site("web"), "/index.php forward_auth=sso"+c.path))
		snap := snapshot(t, targets)
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].Files, all[1].PHP = "/srv/sso", c.php })
		r.router.Update(snap, time.Now())
		r.browser(t, "HTTP/2.0").get(t, "/index.php", asAnn...).expect(t, c.want, "")
	}
}

func TestSecondSiteWithTLSRemovesTheUserHeaderFromLocalClients(t *testing.T) {
	r, b := startWithLoginServer(t, sampleLoginServer)
	snap := *r.router.Snapshot()
	snap.Services = []mesh.Service{withRoutes(t, site("wiki"), `/ to=web user=ann:HASH request_header="X-User: {user}"`)}
	snap.Sites = map[string][]string{"web": {"wiki"}}
	r.router.Update(&snap, time.Now())
	b.get(t, "/", "X-User", "root").expect(t, 200, "GET / ").expectWithout(t, "root")
}
