package proxy

import (
	"bufio"
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"pgregory.net/rapid"
)

func (a answer) isHit() bool { return strings.Contains(a.header.Get("Cache-Status"), "; hit") }

// TestNoVisitorGetsTheAnswerOfAnother: the app names the user in each answer, and gives all the same ETag and length.
// The query of a URL has the other headers.
func TestNoVisitorGetsTheAnswerOfAnother(t *testing.T) {
	needs.Slow(t)
	const guest = "000"
	logins := []string{"Cookie", "Authorization", "X_customer"}
	s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
		user := ""
		for _, name := range logins {
			user += cmp.Or(r.Header.Get(name), "0")
		}
		if user == guest && strings.HasSuffix(r.URL.Path, "/closed") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		maps.Copy(w.Header(), r.URL.Query())
		w.Header().Set("User", user)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader("for "+user))
	}, `/marked response_header="Cache-Control: `+public+`"`)
	for _, path := range []string{"/open?Cache-Control=s-maxage%3D60", "/marked/open"} { // without a cache, the rest would prove nothing
		eventually(t, path+" comes from the cache", func() bool { return s.get(t, path).isHit() })
	}
	var runs atomic.Int64
	rapid.Check(t, func(rt *rapid.T) {
		pick := func(values ...string) string { return rapid.SampledFrom(values).Draw(rt, "choice") }
		path := pick("/open", "/closed", "/marked/open", "/marked/closed") + "?" + url.Values{
			"Cache-Control": {pick(public, "s-maxage=60", "", "public, max-age=0", "max-age=60", "private")},
			"Vary":          {pick("", "Cookie", "Cookie, Authorization, X-Customer")},
			"Etag":          {pick(`"1"`, "")}, "Run": {fmt.Sprint(runs.Add(1))}}.Encode()
		var visits sync.WaitGroup
		defer visits.Wait()
		for range 20 {
			headers, user := strings.Fields(pick("", "", "Range bytes=4-", `If-None-Match "1"`)), pick(guest, "a00", "b00", "0c0", "00d", "e0f", "e0g")
			for i, name := range logins {
				if user[i] != '0' {
					headers = append(headers, name, user[i:i+1])
				}
			}
			visits.Go(func() {
				a := s.get(t, path, headers...)
				got := a.header.Get("User")
				isRight := (got == user || got == guest) && (a.status == 304 || strings.HasSuffix(a.text, got))
				if !isRight && (user != guest || a.status != 401) {
					rt.Errorf("%s with %q gets %+v", path, headers, a)
				}
			})
			switch pick("wait", "wait", "go on", "purge") {
			case "wait":
				visits.Wait()
			case "purge":
				s.server.Purge("web", nil, nil)
			}
		}
	})
}

func TestStrangerHasNothingOfTheVisitor(t *testing.T) {
	t.Run("trusted forwarder", func(t *testing.T) { testStrangerHasNothingOfTheVisitor(t, loopback) })
	t.Run("unknown relay", func(t *testing.T) { testStrangerHasNothingOfTheVisitor(t, nil) })
}

func testStrangerHasNothingOfTheVisitor(t *testing.T, forwarders []netip.Prefix) {
	ln, requests := listen(t), make(chan string, 3)
	defer ln.Close()
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			text := ""
			for in := bufio.NewScanner(conn); in.Scan() && in.Text() != ""; {
				text += in.Text() + "\n"
			}
			requests <- text
			fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nCache-Control: "+public+"\r\nContent-Length: 4\r\n\r\npage")
			conn.Close()
		}
	}()
	s := setup{quiet: true, targets: []target{{id: "a", app: "web", addr: netip.MustParseAddrPort(ln.Addr().String()), out: mesh.ProxyV1}},
		Forwarders: forwarders}
	r := startSites(t, s, cachingService(t, `/ request_header="X-Client: at {client}" request_header=X-Client:second request_header="X-Site: key"`))
	defer r.awaitBackground(t)
	b := r.browser(t, "HTTP/2.0")
	for _, addr := range []string{"10.1.1.1", "10.1.1.2"} {
		b.get(t, "/", "X-Forwarded-For", addr, "True-Client-Ip", addr, "Cf-Ipcountry", addr, "Cookie", addr, "X-Token", addr)
		<-requests
	}
	b.get(t, "/", "Cookie", "third").expectCache(t, "hit")
	if got := <-requests; strings.Contains(got, "10.1.1.") || strings.Count(got, "192.88.99.254") != 5 ||
		!strings.Contains(got, "X-Site: key") || !strings.Contains(got, "second") {
		t.Errorf("the POP asks with\n%s", got)
	}
}

func TestWhenThePOPAsksAsAStranger(t *testing.T) {
	for name, c := range map[string]struct {
		cookies, versions string // of the visitors, one letter each
		status            int    // for the stranger, whose version is 1
		asks, hits        int64
	}{
		"two visitors agree":     {"abcd", "1111", 200, 1, 2},
		"one visitor":            {"aaaa", "1111", 200, 0, 0},
		"each has its own":       {"abcd", "1234", 200, 0, 0},
		"strangers get another":  {"abcd", "2222", 200, 1, 0},
		"strangers are refused":  {"abcd", "1111", 401, 1, 0},
		"strangers find nothing": {"abcd", "1111", 404, 1, 0},
		"strangers break it":     {"abcd", "1111", 500, 1, 0},
	} {
		s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", public)
			if w.Header().Set("Etag", cmp.Or(r.Header.Get("Version"), "1")); r.Header["Cookie"] == nil {
				w.WriteHeader(c.status)
			}
		})
		for i := range 4 {
			s.get(t, "/", "Cookie", c.cookies[i:i+1], "Version", c.versions[i:i+1]).expect(t, 200, "")
		}
		hits := int64(s.server.Requests()["web"].CacheHits)
		if asks, failed := s.asked.Load()+hits-4, s.server.Outcomes()["web"].Failed(); asks != c.asks || hits != c.hits || failed != 0 {
			t.Errorf("%s: %d requests of the POP, %d hits, %d failures", name, asks, hits, failed)
		}
	}
}

func TestLoginLeavesTheEntryOfGuests(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	var isDown atomic.Bool
	s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
		h, user := w.Header(), cmp.Or(r.Header.Get("Cookie"), "guest")
		h["Cache-Control"], h["Etag"], h["User"] = []string{"public, max-age=1, " + r.URL.RawQuery}, []string{`"1"`}, []string{user}
		switch {
		case isDown.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		case r.URL.Path == "/private" && user != "guest":
			h.Set("Cache-Control", "private")
		case r.URL.Path == "/all-vary", r.URL.Path == "/users-vary" && user != "guest":
			h.Set("Vary", "Cookie")
		}
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(user))
	})
	paths := []string{"/private", "/all-vary", "/users-vary", "/public", "/?stale-while-revalidate=60", "/last"}
	for _, path := range paths {
		s.get(t, path).expectCache(t, "stored")
	}
	awaitTrue(t, "all have expired", func() bool { return !s.get(t, "/last").isHit() })
	s.get(t, "/public", "Cookie", "first").expect(t, 200, "first")
	s.get(t, "/public", "Cookie", "first").expectCache(t, "hit") // it was kept before, so one visitor is enough
	for i := range 10 * len(paths) {
		s.get(t, paths[i/10], "Cookie", fmt.Sprint("user", i)).expect(t, 200, "")
	}
	isDown.Store(true)
	for _, path := range paths {
		if a := s.get(t, path); a.text != "guest" || a.header.Get("User") != "guest" {
			t.Errorf("at %s a guest gets %+v", path, a)
		}
	}
}

func TestChangeOfARouteKeepsTheCache(t *testing.T) {
	s := setup{quiet: true, targets: []target{webBackend(t, "a", publicPage), webBackend(t, "b", publicPage).of("api")}}
	r := startSites(t, s)
	b := r.browser(t, "HTTP/2.0")
	for _, step := range []struct{ routes, home, api string }{
		{"/api to=api\n/pay to=pay", "miss", "miss"},
		{"/api to=api\n/pay status=503", "hit", "hit"},
		{"/api to=api allow=127.0.0.0/8\n/ response_header=X-Frame-Options:DENY max_body=1MB", "hit", "hit"},
		{"/api to=api strip", "hit", "miss"},
		{"/api to=api request_header=X-Key:1", "hit", "miss"},
		{"/api to=api request_header=X-Key:2", "hit", "miss"},
		{"/api to=api response_header=Vary:Cookie", "hit", "miss"},
		{"/api to=api\n/ response_header=CDN-Cache-Control:no-store", "not kept", "not kept"},
	} {
		t.Log(step.routes)
		r.server.Set(r.port, cachingService(t, step.routes))
		b.get(t, "/").expectCache(t, step.home)
		b.get(t, "/api/a").expectCache(t, step.api)
	}
}

func TestEndingNeedsThePasswordOfBothRoutes(t *testing.T) {
	otherHash := "$2a$04$" + strings.Repeat("a", 53)
	s := startCaching(t, "HTTP/2.0", publicPage, "/ user=anna:HASH user=ben:"+otherHash+" user=cleo:HASH",
		"/demo user=anna:HASH user=ben:HASH user=cleo:"+otherHash+" user=guest:HASH", "/admin user=boss:HASH")
	for user, status := range map[string]int{"anna": 200, "ben": 401, "cleo": 401, "guest": 401, "boss": 401} {
		s.get(t, "/demo.sql", "Authorization", basic(user+":secret")).expect(t, status, "")
		s.get(t, "/admin.json", "Authorization", basic(user+":secret")).expect(t, 401, "")
	}
}

// TestStrangerWithAnotherFormHasFailed: its answer is kept, but is of no use to the visitors.
func TestStrangerWithAnotherFormHasFailed(t *testing.T) {
	s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, r *http.Request) {
		if r.Header["Cookie"] == nil {
			w.Header().Set("Vary", "Cookie")
		}
		publicPage(w, r)
	})
	for i := range 6 {
		s.get(t, "/", "Cookie", fmt.Sprint(i)).expect(t, 200, longPage)
		s.awaitBackground(t)
	}
	awaitTrue(t, "the POP has asked", func() bool { return s.asked.Load() > 6 })
	if asks := s.asked.Load() - 6; asks != 1 {
		t.Errorf("the POP has asked %d times in a minute", asks)
	}
}

func TestGuestsOfBrowsersAndCDNsFillTheCache(t *testing.T) {
	s := startCaching(t, "HTTP/2.0", publicPage)
	for sender, names := range map[string]string{
		"firefox":    "Alt-Used X-Moz Service-Worker",
		"chrome":     "Sec-Speculation-Tags Sec-Fetch-Storage-Access",
		"fastly":     "Fastly-Client Fastly-FF Fastly-SSL Fastly-Orig-Accept-Encoding X-Timer X-Varnish",
		"cloudfront": "CloudFront-Forwarded-Proto CloudFront-Is-Mobile-Viewer X-Amz-Cf-Id",
	} {
		var headers []string
		for name := range strings.FieldsSeq(names) {
			headers = append(headers, name, "1")
		}
		s.get(t, "/"+sender, headers...).expectCache(t, "stored")
	}
	for _, name := range []string{"Cf-Access-Jwt-Assertion", "CloudFront-Viewer-Address", "Fastly-Key"} {
		s.get(t, "/"+name, name, "1").expectCache(t, "may have a login")
	}
}

func TestPageOfASessionIsNeverCached(t *testing.T) {
	var version atomic.Int64
	s := startCaching(t, "HTTP/2.0", func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Cache-Control"], w.Header()["Vary"] = []string{public}, []string{"Cookie, Authorization, X-Tenant"}
		fmt.Fprint(w, "version ", version.Load())
	}, "/team user=anna:HASH")
	for _, login := range []string{"Cookie", "Cookie", "Authorization", "Authorization"} {
		want := fmt.Sprint("version ", version.Add(1))
		s.get(t, "/", login, "same").expect(t, 200, want).expectCache(t, "may have a login")
	}
	for _, want := range []string{"stored", "hit"} {
		s.get(t, "/").expectCache(t, want)
		s.get(t, "/", "X-Tenant", "a").expectCache(t, want)
		s.get(t, "/index.php/team", "Authorization", basic("anna:secret")).expectCache(t, want) // the app does not get a route's password
	}
	s.get(t, "/index.php/team").expect(t, 401, "")
}
