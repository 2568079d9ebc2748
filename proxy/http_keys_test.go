package proxy

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/internal/sticky"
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
	oldCookie := sticky.Name("web") + "=" + sticky.Token("web", "gone")
	for _, c := range []struct{ cookie, status string }{{oldCookie, "stored"}, {"SID=ann; " + oldCookie, "hit"}} {
		if h := b.get(t, "/", "Cookie", c.cookie).header; h["Set-Cookie"] != nil || !strings.Contains(h.Get("Cache-Status"), c.status) {
			t.Errorf("with the cookie %s, the page has %v", c.cookie, h)
		}
	}
}
