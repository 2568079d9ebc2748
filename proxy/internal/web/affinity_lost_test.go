package web_test

import (
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// browser visits a site with the backends a, b and c. Its page takes as long as its query says.
type browser struct {
	*rig
	jar *cookiejar.Jar
}

var siteURL = &url.URL{Scheme: "http", Host: "h", Path: "/"}

// withBrowser runs a test for both kinds of affinity. The browser begins at a.
func withBrowser(t *testing.T, test func(browser)) {
	for name, byCookie := range map[string]bool{"address": false, "cookie": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, mesh.Service{AffinityCookie: byCookie}, "", func(r *rig) {
				r.affinity.SetTTL(24 * time.Hour)
				r.app = func(conn net.Conn, req *http.Request) {
					takes, _ := time.ParseDuration(req.FormValue("takes"))
					time.Sleep(takes)
					client{conn: conn}.send("HTTP/1.1 200 OK\nServer: " + req.RemoteAddr + "\nContent-Length: 0\n\n")
				}
				jar, _ := cookiejar.New(nil)
				b := browser{r, jar}
				b.moveTo("a")
				test(b)
			})
		})
	}
}

func (b browser) enableOnly(ids ...string) {
	var rows mesh.Rows
	for _, id := range ids {
		rows.Backends = append(rows.Backends, []any{id, "web", "eu", "192.0.2.1", int64(id[0]), nil, nil, int64(100), nil, nil})
	}
	b.router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil), time.Now())
}

func (b browser) moveTo(id string) {
	b.enableOnly(id)
	b.expect("0s", id)
	b.enableOnly("a", "b", "c")
}

func (b browser) crowd(id string) (leave func()) {
	b.router.Slots.Inherit(id, 12)
	return func() { b.router.Slots.Inherit(id, -12) }
}

// expect checks which backend responds. "" means that the browser gives up, after 4 s.
func (b browser) expect(takes, want string) {
	b.t.Helper()
	c, got := b.connect(), ""
	defer c.conn.Close()
	_ = c.conn.SetDeadline(time.Now().Add(4 * time.Second))
	req, _ := http.NewRequest("GET", "http://h/page?takes="+takes, nil)
	for _, cookie := range b.jar.Cookies(siteURL) {
		req.AddCookie(cookie)
	}
	_ = req.Write(c.conn)
	if res, err := http.ReadResponse(c.in, nil); err == nil {
		b.jar.SetCookies(siteURL, res.Cookies())
		got = res.Header.Get("Server")
	}
	if got != want {
		b.t.Errorf("a page of %s came from %q, want %q", takes, got, want)
	}
}

func TestClientReturnsOnceToItsFirstLostBackend(t *testing.T) {
	withBrowser(t, func(b browser) {
		b.moveTo("b")
		b.enableOnly("a", "c")
		leaveA := b.crowd("a")
		b.expect("0s", "c")
		leaveA()
		b.enableOnly("a", "b", "c")
		leave := b.crowd("c")
		b.expect("0s", "c")
		b.expect("3s", "c") // its late response must not undo the return
		b.expect("0s", "a")
		leave()
		defer b.crowd("a")()
		b.expect("3s", "a")
		b.expect("0s", "a")
		if cookies := b.jar.Cookies(siteURL); len(cookies) > 1 {
			b.t.Errorf("the browser still has %v", cookies)
		}
	})
}

func TestReplacedBackendHidesNoLaterLoss(t *testing.T) {
	withBrowser(t, func(b browser) {
		b.moveTo("b")
		b.moveTo("c")
		b.enableOnly("b", "c")
		defer b.crowd("c")()
		b.expect("3s", "c")
		b.expect("0s", "b")
	})
}

func TestClientReturnsAfterItHasGivenUp(t *testing.T) {
	withBrowser(t, func(b browser) {
		b.moveTo("b")
		defer b.crowd("b")()
		b.expect("9s", "")
		b.expect("0s", "a")
	})
}

func TestWaitingClientStays(t *testing.T) {
	for name, change := range map[string]func(browser) (undo func()){
		"both are crowded": func(b browser) func() { return b.crowd("a") },
		"still away":       func(b browser) func() { b.enableOnly("b", "c"); return func() {} },
		"after an hour":    func(browser) func() { time.Sleep(affinity.LostCookieTTL); return func() {} },
	} {
		t.Run(name, func(t *testing.T) {
			withBrowser(t, func(b browser) {
				b.moveTo("b")
				defer change(b)()
				defer b.crowd("b")()
				b.expect("3s", "b")
				b.expect("0s", "b")
			})
		})
	}
}

func TestOnlyWaitsAtALopsidedBackendAreACrowd(t *testing.T) {
	withBrowser(t, func(b browser) {
		expect := func(takes, busy string) {
			time.Sleep(time.Minute)
			b.expect(takes, "a")
			if crowd := b.router.Crowds(time.Now(), 1)["web"]; crowd.Busy != busy {
				b.t.Errorf("after a page of %s: %+v", takes, crowd)
			}
		}
		expect("3s", "")
		defer b.crowd("a")()
		expect("3s", "a")
		expect("0s", "")
	})
}
