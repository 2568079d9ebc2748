package web_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

const keyTTL = 10 * time.Minute

// shop is a site with the backends a, b and c. The query of a request lists the header lines of its response.
type shop struct {
	browser
	mu      sync.Mutex
	visited []string // the backends that the last request has reached
	breaks  int      // further requests whose worker dies
}

func withShop(t *testing.T, service mesh.Service, test func(*shop)) {
	inBubble(t, service, "", func(r *rig) {
		r.affinity.SetTTL(keyTTL)
		s := &shop{rig: r}
		r.app = s.respond
		s.enableOnly("a", "b", "c")
		test(s)
	})
}

func (s *shop) respond(conn net.Conn, req *http.Request) {
	s.mu.Lock()
	s.visited = append(s.visited, req.RemoteAddr)
	s.breaks--
	dies := s.breaks >= 0
	s.mu.Unlock()
	if strings.Contains(req.Header.Get("Cookie"), "edgeproxy") {
		s.t.Errorf("the app gets the cookies %s", req.Header.Get("Cookie"))
	}
	if dies {
		conn.Close()
		return
	}
	lines := append(req.URL.Query()["line"], "Server: "+req.RemoteAddr, "Connection: close", "Content-Length: 0")
	client{conn: conn}.send("HTTP/1.1 200 OK\n" + strings.Join(lines, "\n") + "\n\n")
}

// user is a browser at a shop.
type user struct {
	shop   *shop
	jar    *cookiejar.Jar
	header http.Header
}

func (s *shop) newUser() user {
	jar, _ := cookiejar.New(nil) // it cannot fail without options
	return user{s, jar, http.Header{}}
}

// get returns the header of a response to which the app adds lines.
func (u user) get(lines ...string) http.Header {
	c := u.shop.connect()
	defer c.conn.Close()
	u.shop.visited = nil
	req := &http.Request{Method: "GET", URL: new(*siteURL), Header: u.header.Clone()}
	req.URL.RawQuery = url.Values{"line": lines}.Encode()
	for _, cookie := range u.jar.Cookies(siteURL) {
		req.AddCookie(cookie)
	}
	_ = req.Write(c.conn) // if it fails, so does reading
	res, err := http.ReadResponse(c.in, nil)
	if err != nil {
		u.shop.t.Fatal(err)
	}
	u.jar.SetCookies(siteURL, res.Cookies())
	return res.Header
}

func (u user) expectAt(backend string) http.Header {
	u.shop.t.Helper()
	h := u.get()
	if got := h.Get("Server"); got != backend {
		u.shop.t.Errorf("the user has reached %q, want %s", got, backend)
	}
	return h
}

// logIn returns twelve users whose sessions are all at one backend. The hash would find it for a third of them.
func (s *shop) logIn(backend string) (users []user) {
	s.enableOnly(backend)
	for i := range 12 {
		users = append(users, s.newUser())
		users[i].get(fmt.Sprint("Set-Cookie: SID=", i))
	}
	s.enableOnly("a", "b", "c")
	return users
}

func hasAffinityCookie(h http.Header) bool {
	return slices.ContainsFunc(h["Set-Cookie"], affinity.IsOwnCookie)
}

func TestSessionOutlastsItsBinding(t *testing.T) {
	for _, byCookie := range []bool{false, true} {
		withShop(t, mesh.Service{AffinityKey: "cookie:SID", AffinityCookie: byCookie}, func(s *shop) {
			users := s.logIn("b")
			time.Sleep(2 * keyTTL)
			for _, u := range users {
				if h := u.expectAt("b"); h["Set-Cookie"] != nil || h["Cache-Control"] != nil {
					s.t.Errorf("a browser that has its cookie gets %v", h)
				}
			}
		})
	}
}

func TestAffinityCookieFollowsAKeyThatMoves(t *testing.T) {
	withShop(t, mesh.Service{AffinityKey: "cookie:SID"}, func(s *shop) {
		users := s.logIn("b")
		s.enableOnly("c")
		for _, u := range users {
			if h := u.get("Cache-Control: public, max-age=60"); hasAffinityCookie(h) {
				s.t.Errorf("a response for shared caches has %v", h)
			}
		}
		s.enableOnly("a", "b", "c")
		for _, u := range users { // the binding beats the old cookie
			if h := u.expectAt("c"); !hasAffinityCookie(h) || h.Get("Cache-Control") != "private" {
				s.t.Errorf("want a private response with a new cookie: %v", h)
			}
		}
		time.Sleep(2 * keyTTL)
		for _, u := range users {
			u.expectAt("c")
		}
	})
}

func TestAffinityCookieNamesTheKeysBackendNotTheResponses(t *testing.T) {
	withShop(t, mesh.Service{AffinityKey: "cookie:SID", AffinityCookie: true}, func(s *shop) {
		s.logIn("b")
		s.refusing.Store(new("b")) // the rig does not tell the router, so the keys stay
		h := s.newUser().get("Set-Cookie: SID=0")
		if want := affinity.CookieToken("web", "b"); h.Get("Server") == "b" || len(h["Set-Cookie"]) != 2 || !strings.Contains(h["Set-Cookie"][1], want) {
			s.t.Errorf("want the cookie %s from another backend: %v", want, h)
		}
	})
}

func TestWhichResponsesSetTheAffinityCookie(t *testing.T) {
	for _, c := range []struct {
		key, sent, line string
		want            bool
	}{
		{"cookie:SID", "", "Set-Cookie: SID=1; Path=/; Max-Age=60", true},
		{"cookie:SID", "SID=1", "Set-Cookie: SID=1", true},
		{"cookie:SID", "SID=1", "Set-Cookie: other=1", false},
		{"cookie:SID", "SID=1", "Set-Cookie: SID=deleted; expires=Thu, 01-Jan-1970 00:00:01 GMT", false},
		{"header:SID", "", "SID: 1", false},
	} {
		withShop(t, mesh.Service{AffinityKey: c.key}, func(s *shop) {
			u := s.newUser()
			u.header.Set("Cookie", c.sent)
			if h := u.get(c.line); hasAffinityCookie(h) != c.want {
				s.t.Errorf("%+v: the response has %v", c, h)
			}
		})
	}
}

func TestBrokenReadStaysOnlyWithAnAssignedKey(t *testing.T) {
	withShop(t, mesh.Service{AffinityKey: "cookie:SID"}, func(s *shop) {
		users := s.logIn("b")
		s.breaks = 1
		users[0].expectAt("b")

		tenant := s.newUser()
		tenant.header.Set("Cookie", "SID=chosen-by-the-client")
		own := tenant.get().Get("Server")
		s.breaks = 1
		if got := tenant.get().Get("Server"); got == own || got == "" {
			s.t.Errorf("the read of a key that the hash has placed at %s went to %v", own, s.visited)
		}

		time.Sleep(2 * keyTTL) // a key that its cookie has bound counts as assigned
		s.breaks = 2
		if users[1].get(); !slices.Equal(s.visited, []string{"b", "b"}) {
			s.t.Errorf("a read that breaks twice went to %v", s.visited)
		}
	})
}

func TestReadWithAnAssignedKeyLeavesABackendThatRefuses(t *testing.T) {
	withShop(t, mesh.Service{AffinityKey: "cookie:SID"}, func(s *shop) {
		u := s.logIn("b")[0]
		s.refusing.Store(new("b"))
		if h := u.get(); h.Get("Server") == "" {
			s.t.Errorf("want the response of another backend: %v", h)
		}
	})
}
