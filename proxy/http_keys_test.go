package proxy

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestHeaderOfALoginIsTheKey(t *testing.T) {
	logsIn := func(w http.ResponseWriter, r *http.Request) { w.Header()["X-User"] = r.Header["Token"] }
	for name, c := range map[string]struct {
		route, key string
		chooses    string // the client's header that chooses the backend, or ""
	}{
		"copied":       {"/ forward_auth=sso/ copy_headers=X-User", "header:x-user", "Token"},
		"placeholder":  {`/ forward_auth=sso/ copy_headers=X-User request_header="x-home: /home/{user}"`, "header:X-Home", "Token"},
		"without user": {`/ request_header="X-Home: /home/{user}"`, "header:X-Home", ""},
		"not sent":     {"/ forward_auth=sso/ copy_headers=X-Home", "header:X-Home", ""},
		"constant":     {`/ forward_auth=sso/ copy_headers=X-User request_header="X-Home: /tmp"`, "header:X-Home", "X-Home"},
	} {
		t.Run(name, func(t *testing.T) {
			service := withRoutes(t, site("web"), c.route)
			service.AffinityKey = c.key
			_, b := startWithRules(t, append(namedBackends(t, "web-1", "web-2"), webBackend(t, "sso-1", logsIn).of("sso")), service)
			for _, changing := range []string{"Token", "X-User", "X-Home"} {
				reached := map[string]bool{}
				for i := range 40 {
					header := []string{"Token", "ann", "X-User", "ann", "X-Home", "ann"}
					header[slices.Index(header, changing)+1] = fmt.Sprint("user", i)
					reached[b.get(t, "/", header...).expect(t, 200, "web-").text] = true
				}
				if isSpread := c.chooses == "" || c.chooses == changing; isSpread != (len(reached) == 2) {
					t.Errorf("requests that differ in %s reach %v", changing, reached)
				}
			}
		})
	}
}

func TestRemovedUserHeaderIsNoKey(t *testing.T) {
	const bySSO, byPassword = "/app forward_auth=sso/ copy_headers=X-User", `/app user=ann:HASH request_header="X-User: {user}"`
	for name, c := range map[string]struct {
		site, route string
		isKey       bool
	}{
		"login on another path":    {"web", bySSO, false},
		"login at another site":    {"front", bySSO + " to=web", false},
		"password on another path": {"web", byPassword, false},
		"password at another site": {"front", byPassword + " to=web", false},
		"no login":                 {"front", "/app to=web", true},
	} {
		t.Run(name, func(t *testing.T) {
			services := []mesh.Service{site("front"), plainSite}
			i := slices.IndexFunc(services, func(s mesh.Service) bool { return s.App == c.site })
			services[i] = withRoutes(t, services[i], c.route)
			services[1].AffinityKey = "header:X-User"
			r, _ := startWithRules(t, namedBackends(t, "web-1", "web-2"), services...)
			snap := *r.router.Snapshot()
			snap.Sites = map[string][]string{"web": {c.site}}
			r.router.Update(&snap, time.Now())
			req, _ := http.NewRequest("GET", "http://"+r.addr.String()+"/public", nil) // the URL is valid
			req.Header, req.Close = http.Header{"X-User": {"ann"}}, true
			res, err := new(http.Transport).RoundTrip(req)
			if err != nil || res.StatusCode != 200 {
				t.Fatal(res, err)
			}
			res.Body.Close()
			if bound := r.router.KeyBinding(route.Query{App: "web", Key: mesh.Hash("ann")}, time.Now()).Backend; (bound != "") != c.isKey {
				t.Errorf("the key of ann is bound to %q", bound)
			}
		})
	}
}

func TestMatchedRequestGetsNoCookieForItsKey(t *testing.T) {
	logsIn := func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Set-Cookie", "SID="+r.URL.RawQuery) }
	service := withCanary(t, site("web"))
	service.AffinityKey = "cookie:SID"
	_, b := startWithRules(t, []target{webBackend(t, "web-1", logsIn).of("web"), webBackend(t, "next-1", logsIn).of("next")}, service)
	usual, tester := b.get(t, "/?1").header["Set-Cookie"], b.get(t, "/?1", asTester...).header["Set-Cookie"]
	if len(usual) != 2 || len(tester) != 1 {
		t.Errorf("a visitor gets %q, and a tester %q", usual, tester)
	}
}

func TestCacheSpreadsNoCookieOfAKey(t *testing.T) {
	page := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "public, max-age=600")
		if r.URL.Path == "/login" {
			w.Header().Set("Set-Cookie", "SID="+r.Header.Get("Name"))
		}
	}
	service := site("web")
	service.AffinityKey, service.Cache = "cookie:SID", true
	r, _ := startWithRules(t, []target{webBackend(t, "web-1", page).of("web")}, service)
	b := r.browser(t, "HTTP/2.0")
	for _, name := range []string{"ann", "bob"} {
		h := b.get(t, "/login", "Name", name).header
		if cookies := h["Set-Cookie"]; len(cookies) != 2 || cookies[0] != "SID="+name || h.Get("Cache-Control") != "private, max-age=600" {
			t.Errorf("the login of %s gets %v", name, h)
		}
	}
	oldCookie := affinity.CookieName("web") + "=" + affinity.CookieToken("web", "gone")
	withKey := "SID=ann; " + oldCookie // its miss comes first, because only a backend's response renews the cookie
	for _, c := range []struct{ cookie, status string }{{withKey, "miss"}, {oldCookie, "stored"}, {withKey, "hit"}} {
		if h := b.get(t, "/", "Cookie", c.cookie).header; h["Set-Cookie"] != nil || !strings.Contains(h.Get("Cache-Status"), c.status) {
			t.Errorf("with the cookie %s, the page has %v", c.cookie, h)
		}
	}
}
