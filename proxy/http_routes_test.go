package proxy

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/access"
	"golang.org/x/crypto/bcrypt"
)

// withRoutes returns a service with routes. HASH stands for the hash of the password "secret".
func withRoutes(t *testing.T, service mesh.Service, lines ...string) mesh.Service {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err == nil {
		service.Routes, err = httproute.Parse(strings.ReplaceAll(strings.Join(lines, "\n"), "HASH", string(hash)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return service
}

func (tg target) of(app string) target {
	tg.app = app
	return tg
}

// setServices gives the router's snapshot services, as their rows would.
func (r webRelay) setServices(closed map[string]string, services ...mesh.Service) {
	snap := *r.router.Snapshot()
	snap.Services, snap.Closed = services, closed
	r.router.Update(&snap, time.Now())
}

func basic(login string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(login)) }

func TestRoutesLeadToOtherApps(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("web")), webBackend(t, "b", describing).of("api"), webBackend(t, "c", describing).of("rpc")}},
			withRoutes(t, site("web"), `/api to=api strip request_header="Host: api.intern" request_header="X-Client: {client}" request_header=-Cookie`,
				"/shop.Cart to=rpc", "/gone to=nothing", "/old redirect=https://new.example/ permanent", `/ping status=200 text=pong`,
				`/ response_header="Cache-Control: max-age=9" response_header="X-Site: 1" response_header=-Date`))
		r.setServices(nil, mesh.Service{App: "rpc", HTTP: mesh.H2C})
		b := r.browser(t, proto)
		got := b.get(t, "/api/a%2Fb?c=d", "X_Client", "forged", "Cookie", "forged", "X-Forwarded-Prefix", "forged", "X-Original-Url", "forged")
		for _, want := range []string{"GET /a%2Fb?c=d HTTP/1.1\r\nHost: api.intern\r", "X-Forwarded-Prefix: /api\r", "X-Forwarded-Host: web.example\r", "X-Client: 127.0.0.1\r"} {
			got.expect(t, 200, want)
		}
		if strings.Contains(got.text, "forged") {
			t.Errorf("the app got\n%s", got.text)
		}
		b.get(t, "/shop.Cart/Add").expect(t, 200, "GET /shop.Cart/Add HTTP/2.0")
		for path, want := range map[string]string{
			"/apiary": "200 max-age=9 ", "/ping": "200 max-age=9 ", "/gone": "503 no-store ", "/x/../api": "400 no-store ", "/old/a?b": "308  https://new.example/a?b",
		} {
			a := b.get(t, path)
			if got := fmt.Sprint(a.status, " ", a.header.Get("Cache-Control"), " ", a.header.Get("Location")); got != want || a.header.Get("X-Site") != "1" || a.header["Date"] != nil {
				t.Errorf("%s: %q with %v, want %q", path, got, a.header, want)
			}
		}
		r.setServices(map[string]string{"rpc": "private"}, mesh.Service{App: "rpc", Private: true})
		b.get(t, "/shop.Cart/Add").expect(t, 503, "")
		r.server.SetAccess(access.New([]mesh.ClientRule{{ID: "all", App: "api"}}, pastDeadline))
		b.get(t, "/api").expect(t, 403, "")
		b.get(t, "/").expect(t, 200, "web")
	})
}

func TestStrippedPathOfADirectoryGetsItsSlash(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("index")).of("docs"), webBackend(t, "b", http.NotFound).of("empty"),
			webBackend(t, "c", saying("app")).of("api")}},
			withRoutes(t, site("web"), "/ to=docs strip", "/v1/docs to=docs strip", "=/about to=docs strip", "/empty to=empty strip", "/api to=api strip"))
		snap := *r.router.Snapshot()
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Files, all[1].Files = "/srv/docs", "/srv/empty" })
		r.router.Update(&snap, time.Now())
		b := r.browser(t, proto)
		for path, want := range map[string]string{
			"/v1/docs": "301 ./docs/", "/v1/docs?a=1": "301 ./docs/?a=1", "/v1/docs/": "200 ", "/": "200 ", "/about": "200 ", "/empty": "404 ", "/api": "200 ",
		} {
			if a := b.get(t, path); fmt.Sprint(a.status, " ", a.header.Get("Location")) != want {
				t.Errorf("%s: %d with %v, want %q", path, a.status, a.header, want)
			}
		}
	})
}

func TestSiteWithRoutesTakesOnlyPaths(t *testing.T) {
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}}, withRoutes(t, plainSite, "/metrics status=404"))
	for target, status := range map[string]int{"OPTIONS *": 200, "GET *": 400, "GET http://h/metrics": 400, "GET h:metrics": 400, "GET /x": 200} {
		sendRaw(t, r.addr, target+" HTTP/1.1\nHost: h\n\n").expect(t, status, "")
	}
}

func TestRefusingStatusHasABody(t *testing.T) {
	b := startSites(t, setup{}, withRoutes(t, site("web"), "/ status=403")).browser(t, "HTTP/2.0")
	b.get(t, "/").expect(t, 403, "403 Forbidden\n")
}

func TestWebSocketBelowAStrippedPrefix(t *testing.T) {
	chat := webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/room" {
			upgrading(w, r)
		}
	})
	r := startSites(t, setup{targets: []target{chat.of("chat")}}, withRoutes(t, plainSite, "/chat to=chat strip response_header=X-Site:1"))
	c := dial(t, r.addr)
	fmt.Fprint(c, "GET /chat/room HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	got, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil || got.StatusCode != http.StatusSwitchingProtocols || got.Header.Get("X-Site") != "1" {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestBodyBeyondItsLimitNeverEndsCleanly(t *testing.T) {
	for _, buffer := range []bool{false, true} {
		eachProto(t, func(t *testing.T, proto string) {
			var complete atomic.Int64
			service := withRoutes(t, site("web"), "/ max_body=100KB")
			service.Buffer = buffer
			b := startSites(t, setup{BufferDir: t.TempDir(), targets: []target{scriptedBackend(t, func(c net.Conn, in *bufio.Reader) {
				req, err := http.ReadRequest(in)
				if err == nil {
					_, err = io.Copy(io.Discard, req.Body)
				}
				if err == nil {
					complete.Add(1)
					fmt.Fprint(c, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
				}
			})}}, service).browser(t, proto)
			body := strings.Repeat("x", 100<<10)
			b.do(t, "POST", "/", strings.NewReader(body)).expect(t, 200, "")
			b.do(t, "POST", "/", unsized(body)).expect(t, 200, "")
			b.do(t, "POST", "/", strings.NewReader(body+"x")).expect(t, 413, "too large")
			b.do(t, "POST", "/", unsized(body+"x")).expect(t, 413, "too large")
			if n := complete.Load(); n != 2 {
				t.Errorf("%d requests were complete at the app", n)
			}
		})
	}
}

func TestPasswords(t *testing.T) {
	r := startSites(t, setup{targets: []target{webBackend(t, "a", describing)}},
		withRoutes(t, site("web"), "/ user=team:HASH", "/hook user=off", "/office allow=198.51.100.0/24"))
	b := r.browser(t, "HTTP/2.0")
	if h := b.get(t, "/").expect(t, 401, "password").header; !strings.HasPrefix(h.Get("Www-Authenticate"), "Basic ") {
		t.Errorf("header %v", h)
	}
	var page sync.WaitGroup
	for range 50 { // more than one client may have checked at a time
		page.Go(func() {
			if a := b.get(t, "/", "Authorization", basic("team:secret")); a.status != 200 || strings.Contains(a.text, "Authorization") {
				t.Errorf("%d %s", a.status, a.text)
			}
		})
	}
	page.Wait()
	for _, login := range []string{"team:wrong", "other:secret", "team:", "team", "TEAM:secret"} {
		b.get(t, "/", "Authorization", basic(login)).expect(t, 401, "")
	}
	b.get(t, "/hook", "Authorization", "Bearer x").expect(t, 200, "Authorization: Bearer x")
	b.get(t, "/office", "Authorization", basic("team:secret")).expect(t, 403, "")

	other, _ := bcrypt.GenerateFromPassword([]byte("other"), bcrypt.MinCost)
	r.server.Set(r.port, withRoutes(t, site("web"), "/ user=team:"+string(other)))
	b.get(t, "/", "Authorization", basic("team:secret")).expect(t, 401, "")
	b.get(t, "/", "Authorization", basic("team:other")).expect(t, 200, "")
}

func TestTargetInMaintenance(t *testing.T) {
	web := withRoutes(t, site("web"), "/api to=api")
	r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("web")), webBackend(t, "b", saying("api")).of("api")}}, web)
	r.setServices(nil, mesh.Service{App: "api", HTTP: mesh.HTTP1, Maintenance: true}, web)
	b := r.browser(t, "HTTP/2.0")
	b.get(t, "/api").expect(t, 503, "maintenance")
	b.get(t, "/").expect(t, 200, "web")
}

func TestServiceFollowsTheMaintenanceOfItsApps(t *testing.T) {
	web := site("web")
	r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("blue")).of("blue"), webBackend(t, "b", saying("green")).of("green")}})
	for blue, want := range map[int]string{mesh.AllParts: "503 maintenance", 0: "200 green"} {
		web.SendTo = mesh.Shares{{App: "blue", Parts: blue}, {App: "green", Parts: mesh.AllParts - blue}}
		r.server.Set(r.port, web)
		r.setServices(nil, mesh.Service{App: "blue", HTTP: mesh.HTTP1, Maintenance: true}, web)
		status, text, _ := strings.Cut(want, " ")
		if a := r.browser(t, "HTTP/2.0").get(t, "/"); fmt.Sprint(a.status) != status || !strings.Contains(a.text, text) {
			t.Errorf("with %v: %d %s, want %s", web.SendTo, a.status, a.text, want)
		}
	}
}

func TestMaintenanceAndErrorPage(t *testing.T) {
	service := withRoutes(t, site("web"), "/ping status=404", "/gone to=nothing")
	service.Maintenance, service.MaintenanceExcept, service.ErrorPage = true, []string{"203.0.113.0/24"}, "<h1>Back soon {request_id}</h1>"
	r := startSites(t, setup{Forwarders: loopback, targets: []target{webBackend(t, "a", saying("web"))}}, service)
	b := r.browser(t, "HTTP/2.0")
	for _, a := range []answer{b.get(t, "/"), b.get(t, "/ping"), b.get(t, "/gone", "X-Forwarded-For", "203.0.113.7")} {
		if a.expect(t, 503, "<h1>Back soon "+a.header.Get("X-Request-Id")); !strings.HasPrefix(a.header.Get("Content-Type"), "text/html") {
			t.Errorf("header %v", a.header)
		}
	}
	b.get(t, "/", "X-Forwarded-For", "203.0.113.7").expect(t, 200, "web")
	if failed := r.log.lines(t, "request failed"); len(failed) != 1 {
		t.Errorf("%d failures in the log, want only that of the dead target", len(failed))
	}
}

func TestChangeOfRoutesKeepsConnections(t *testing.T) {
	service := site("web")
	service.KeepAlive = time.Hour
	r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("api")).of("api")}})
	for i := range 10 {
		r.server.Set(r.port, withRoutes(t, service, "/ to=api", fmt.Sprintf("/%d status=404", i)))
		r.setServices(nil, service)
		r.browser(t, "HTTP/2.0").get(t, "/").expect(t, 200, "api")
	}
	if dials := r.slot(t, "a").Connects; dials > 2 {
		t.Errorf("%d connections to the backend", dials)
	}
}
