package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// stickyBackend responds with its id and the cookies that it has got. Its path /public is for shared caches,
// and it breaks at /break/ID.
func stickyBackend(t *testing.T, id string) target {
	return webBackend(t, id, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/public" {
			w.Header().Set("Cache-Control", "public, max-age=60")
		}
		if r.URL.Path == "/break/"+id {
			panic(http.ErrAbortHandler)
		}
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(fmt.Sprint(id, r.Header["Cookie"])))
	})
}

func cookieFor(backend string) string {
	return affinity.CookieName("web") + "=" + affinity.CookieToken("web", backend)
}

// expectCookie checks that a response sets the cookie for a backend and is private, or does neither if backend is "".
func (a answer) expectCookie(t *testing.T, backend string) answer {
	t.Helper()
	got, _, _ := strings.Cut(a.header.Get("Set-Cookie"), ";")
	want := ""
	if backend != "" {
		want = cookieFor(backend)
	}
	if isPrivate := strings.Contains(a.header.Get("Cache-Control"), "private"); got != want || isPrivate != (want != "") {
		t.Errorf("want the cookie %q: %v", want, a.header)
	}
	return a
}

func TestCookieGoesBeforeTheRegionButNotBeforeAFailure(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		service := withRoutes(t, site("web"), "/closed status=403")
		service.AffinityCookie = true
		b := startSites(t, setup{targets: []target{stickyBackend(t, "near"), stickyBackend(t, "far").at(1), deadBackend(t, "dead").at(2)}}, service).browser(t, proto)
		b.get(t, "/").expect(t, 200, "near[]").expectCookie(t, "near")
		b.get(t, "/break/far", "Cookie", cookieFor("far")).expect(t, 200, "near[]").expectCookie(t, "")
		b.get(t, "/", "Cookie", "a=1; "+cookieFor("far")).expect(t, 200, "far[a=1]").expectCookie(t, "")
		b.get(t, "/closed", "Cookie", cookieFor("far")).expect(t, 403, "").expectCookie(t, "")
		for _, lost := range []string{"dead", "removed"} {
			lines := b.get(t, "/", "Cookie", cookieFor(lost)).expect(t, 200, "near[]").expectCookie(t, "near").header["Set-Cookie"]
			if len(lines) != 2 || !strings.Contains(lines[1], affinity.CookieToken("web", lost)) {
				t.Errorf("no cookie remembers the backend %s: %q", lost, lines)
			}
		}
		b.get(t, "/public").expect(t, 200, "near").expectCookie(t, "")
		b.get(t, "/public", "Range", "bytes=0-1").expect(t, 206, "ne").expectCookie(t, "")
	})
}

func TestCacheFollowsTheCookieOfACanary(t *testing.T) {
	service := cachingService(t)
	service.AffinityCookie = true
	service.SendTo = mesh.Shares{{App: "web", Parts: mesh.AllParts / 2}, {App: "next", Parts: mesh.AllParts / 2}}
	r := startSites(t, setup{targets: []target{stickyBackend(t, "old"), stickyBackend(t, "new").of("next")}}, service)
	r.setServices(nil, service)
	b := r.browser(t, "HTTP/2.0")
	for _, status := range []string{"stored", "hit"} {
		for _, id := range []string{"old", "new"} {
			b.get(t, "/public", "Cookie", cookieFor(id)).expect(t, 200, id+"[]").expectCache(t, status).expectCookie(t, "")
		}
	}
}

func TestParallelFirstRequestsGetOneCookie(t *testing.T) {
	h, service := newHolder(t), site("web")
	service.AffinityCookie = true
	b := startSites(t, setup{ttl: time.Hour, targets: []target{h.backend("a"), h.backend("b")}}, service).browser(t, "HTTP/1.1")
	h.start(b, 6)
	h.waitFor(6)
	h.release()
	first := <-h.answers
	for range 5 {
		(<-h.answers).expect(t, 200, first.text).expectCookie(t, first.text)
	}
}
