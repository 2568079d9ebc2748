package proxy

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// tenantsService takes the replays of the app web.
var tenantsService = mesh.Service{App: "tenants", ReplayFrom: "web"}

const toAcme = "app=tenants;instance=acme"

// replaying is a router that copies Fly-Replay from the request's header Accept-Language, which the cache takes for no login.
func replaying(w http.ResponseWriter, r *http.Request) {
	w.Header()["Fly-Replay"] = r.Header["Accept-Language"]
}

// tenantBackend calls its page public. It fails at /broken, lacks /missing, and asks for a replay at /jump.
func tenantBackend(t *testing.T, id string) target {
	return webBackend(t, id, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", public)
		switch r.URL.Path {
		case "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		case "/missing":
			w.WriteHeader(http.StatusNotFound)
		case "/jump":
			w.Header().Set("Fly-Replay", "instance=zeta")
		}
		size, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%s got %d bytes by %s for user %q", id, size, r.Proto, r.Header.Get("X-User"))
	}).of("tenants")
}

// startRouter starts the site web with the option replay, and the tenants acme, zeta and dead.
func startRouter(t *testing.T, web mesh.Service, router http.HandlerFunc, more ...target) (webRelay, browser) {
	web.Replay = true
	targets := append(more, webBackend(t, "router", router), tenantBackend(t, "acme").at(2), tenantBackend(t, "zeta"), deadBackend(t, "dead").of("tenants").at(3))
	r := startSites(t, setup{quiet: true, BufferDir: t.TempDir(), ttl: time.Hour, Forwarders: loopback, targets: targets}, web)
	t.Cleanup(func() { r.awaitBackground(t) })
	r.setServices(nil, tenantsService, web)
	return r, r.browser(t, "HTTP/1.1")
}

func (b browser) replayed(t *testing.T, path, to string, headers ...string) answer {
	return b.get(t, path, append(headers, "Accept-Language", to)...)
}

func TestAReplayReachesOnlyTheTenantThatItNames(t *testing.T) {
	web := cachingService(t)
	web.Retry, web.Fallback = true, "spare"
	r, b := startRouter(t, web, replaying, namedBackends(t, "billing-1", "spare-1")...)
	withFallback := tenantsService
	withFallback.Fallback = "spare"
	r.setServices(nil, mesh.Service{App: "billing", ReplayFrom: "other"}, withFallback, web)
	for _, c := range []struct {
		path, to string
		status   int
		text     string
	}{
		{"/", toAcme, 200, "acme"},
		{"/", "app=tenants;instance=zeta", 200, "zeta"},
		{"/", ` Instance="acme"; App=tenants; state=`, 200, "acme"},
		{"/", "app=tenants;region=cc", 200, "acme"},
		{"/", "app=tenants", 200, "zeta"},
		{"/", toAcme + ";" + toAcme, 200, "acme"},
		{"/broken", toAcme, 500, "acme"},
		{"/jump", toAcme, 502, "replayed"},
		{"/", "app=tenants;instance=", 502, "replayed"},
		{"/", "app=tenants;prefer_instance=acme", 502, "replayed"},
		{"/", "app=tenants;instance", 502, "replayed"},
		{"/", "app=tenants;region=", 502, "replayed"},
		{"/", "app=;instance=acme", 502, "replayed"},
		{"/", toAcme + ";state=x;instance=zeta", 502, "replayed"},
		{"/", "app=billing", 502, "replayed"},
		{"/", "app=spare", 502, "replayed"},
		{"/", "instance=acme", 503, ""},
		{"/", "app=web;instance=acme", 503, ""},
		{"/", "app=tenants;instance=billing-1", 503, ""},
		{"/", "app=tenants;instance=router", 503, ""},
		{"/", "app=tenants;instance=dead", 503, ""},
	} {
		t.Run(c.to, func(t *testing.T) { b.replayed(t, c.path, c.to).expect(t, c.status, c.text) })
	}
	b.replayed(t, "/", "instance=acme", "Accept-Language", "app=tenants").expect(t, 200, "acme") // two lines
	b.replayed(t, "/", toAcme, "Accept-Language", toAcme).expect(t, 200, "acme")
}

func TestAReplayCannotChooseTheFallbackOfItsTarget(t *testing.T) {
	admins := []target{webBackend(t, "admin-1", saying("admin")).of("admin").at(1), webBackend(t, "admin-2", saying("admin")).of("admin").at(3)}
	r, b := startRouter(t, site("web"), replaying, admins...)
	tenants := tenantsService
	tenants.Fallback = "admin"
	r.setServices(nil, tenants)
	for _, to := range []string{"instance=admin-1", "region=bb", "region=dd"} { // dd also has the dead tenant
		b.replayed(t, "/", "app=tenants;"+to).expect(t, 503, "")
	}
	b.replayed(t, "/", toAcme).expect(t, 200, "acme")

	tenants.SendTo = mesh.Shares{{App: "tenants", Parts: mesh.AllParts}, {App: "admin"}}
	r.setServices(nil, tenants)
	b.replayed(t, "/", "app=tenants;instance=admin-1").expect(t, 200, "admin")

	tenants.SendTo = mesh.Shares{{App: "empty", Parts: mesh.AllParts}}
	r.setServices(nil, tenants)
	b.replayed(t, "/", "app=tenants").expect(t, 200, "admin")
}

func TestOnlyAnUnknownTenantCountsAsAFailedReplay(t *testing.T) {
	r, b := startRouter(t, site("web"), replaying)
	for _, to := range []string{"instance=dead", "region=dd", "instance=unknown", "instance=router", "region=zz"} {
		b.replayed(t, "/", "app=tenants;"+to).expect(t, 503, "")
	}
	awaitTrue(t, "the dead tenant has the usual outcomes", func() bool {
		counts := r.server.Outcomes()["tenants"]
		return counts[outcome.NoReplay] == 3 && counts[outcome.ConnectFailed]+counts[outcome.NoBackend] == 2
	})
}

func TestTheTargetOfAReplayKeepsItsGuards(t *testing.T) {
	r, b := startRouter(t, site("web"), replaying)
	r.setServices(map[string]string{"tenants": "the app is private"}, tenantsService)
	b.replayed(t, "/", toAcme).expect(t, 502, "replayed")

	r.setServices(nil, withRoutes(t, tenantsService, "/admin user=ann:HASH"))
	b.replayed(t, "/admin", toAcme).expect(t, 502, "replayed")

	closed := tenantsService
	closed.HTTP, closed.Maintenance, closed.MaintenanceExcept = mesh.H2C, true, []string{"192.0.2.1"}
	r.setServices(nil, closed)
	if a := b.replayed(t, "/", toAcme).expect(t, 503, "maintenance"); a.header.Get("Retry-After") == "" {
		t.Errorf("the page for maintenance has the header %v", a.header)
	}
	b.replayed(t, "/", toAcme, "X-Forwarded-For", "192.0.2.1").expect(t, 200, "acme got 0 bytes by HTTP/2.0")
}

func TestAVisitorOfARouterCannotNameAUserOfAnotherSite(t *testing.T) {
	r, b := startRouter(t, site("web"), replaying)
	snap := *r.router.Snapshot()
	snap.Services = []mesh.Service{withRoutes(t, site("office"), `/ to=tenants user=ann:HASH request_header="X-User: {user}"`), tenantsService}
	snap.Sites = map[string][]string{"tenants": {"office", "web"}}
	r.router.Update(&snap, time.Now())
	b.replayed(t, "/", toAcme, "X-User", "ann").expect(t, 200, `for user ""`)
}

func TestALoginServerCannotReplayToAnotherApp(t *testing.T) {
	r, b := startRouter(t, withRoutes(t, site("web"), "/ forward_auth=sso/"), saying("page"), webBackend(t, "sso", replaying).of("sso"))
	r.setServices(nil, mesh.Service{App: "tenants", ReplayFrom: "sso"})
	b.replayed(t, "/", toAcme).expect(t, 502, "")
}

func TestNothingStandsInForATenant(t *testing.T) {
	for _, standIn := range []string{"spare", "/page"} {
		_, b := startRouter(t, withRoutes(t, site("web"), "/ to=web if_missing="+standIn), replaying, namedBackends(t, "spare-1")...)
		b.replayed(t, "/missing", toAcme).expect(t, 404, "acme")
		b.replayed(t, "/", "app=tenants;instance=dead").expect(t, 503, "")
	}
}

// jumpingPage is a directory that has only /index.html, which asks for a replay.
type jumpingPage struct{}

func (jumpingPage) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.RequestURI != "/index.html" {
		return &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{}, Body: http.NoBody}, nil
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Fly-Replay": {"instance=zeta"}}, Body: http.NoBody}, nil
}

func TestThePageForATenantsMissingFileGetsNoSecondReplay(t *testing.T) {
	web := site("web")
	web.Replay = true
	targets := []target{webBackend(t, "router", replaying), deadBackend(t, "acme").of("tenants"), tenantBackend(t, "zeta")}
	r := startSites(t, setup{quiet: true, targets: targets, Directory: func(*mesh.Backend) http.RoundTripper { return jumpingPage{} }}, web)
	snap := snapshot(t, targets)
	acme := *snap.Backends.Get("acme")
	acme.Files, acme.SPA = "/srv/site", true
	meshtest.AddBackends(&snap.Backends, acme)
	r.router.Update(snap, time.Now())
	r.setServices(nil, tenantsService, web)
	r.browser(t, "HTTP/1.1").replayed(t, "/a", toAcme).expect(t, 404, "")
}

func TestATenantsResponseIsPrivateAndBindsOnlyTheRouter(t *testing.T) {
	web := cachingService(t, `/ response_header="Cache-Control: public, max-age=9"`)
	web.AffinityCookie = true
	r, b := startRouter(t, web, replaying)
	a := b.replayed(t, "/", toAcme).expect(t, 200, "acme")
	cookie, _, _ := strings.Cut(a.header.Get("Set-Cookie"), ";")
	if !strings.HasPrefix(a.header.Get("Cache-Control"), "private") || !strings.Contains(a.header.Get("Cache-Status"), "not kept") {
		t.Errorf("the tenant's page has the header %v", a.header)
	}
	b.replayed(t, "/", "app=tenants;instance=zeta", "Cookie", cookie).expect(t, 200, "zeta")
	awaitTrue(t, "both apps count both requests", func() bool {
		served := r.server.Outcomes()
		return served["web"][outcome.Served] == 2 && served["tenants"][outcome.Served] == 2
	})
	if all := r.server.Requests(); all["tenants"].Classes[1] != 2 || all["web"].Classes[1] != 0 || all["web"].Replays != 2 {
		t.Errorf("the counts are %+v", all)
	}
}

func TestAVisitorDoesNotWaitForAnotherTenantsResponse(t *testing.T) {
	arrived, release, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	slow := webBackend(t, "slow", func(http.ResponseWriter, *http.Request) {
		close(arrived)
		<-release
	})
	r, b := startRouter(t, cachingService(t), replaying, slow.of("tenants"))
	other := r.browser(t, "HTTP/1.1")
	go func() {
		defer close(done)
		other.replayed(t, "/", "app=tenants;instance=slow")
	}()
	defer func() { close(release); <-done }()
	<-arrived
	began := time.Now()
	b.replayed(t, "/", toAcme).expect(t, 200, "acme")
	if took := time.Since(began); took > 4*time.Second { // a request waits 5 s for a fill
		t.Errorf("the visitor of acme has waited %v", took)
	}
}

// The router's page has expired, and by now the URL belongs to a tenant.
func TestATenantReplacesTheExpiredPageOfItsRouter(t *testing.T) {
	needs.Slow(t)
	for _, directive := range []string{"stale-if-error=3600", "stale-while-revalidate=3600"} {
		t.Run(directive, func(t *testing.T) {
			t.Parallel()
			var asked atomic.Int32
			router := func(w http.ResponseWriter, _ *http.Request) {
				if asked.Add(1) > 1 {
					w.Header().Set("Fly-Replay", "app=tenants;instance=new")
					return
				}
				w.Header().Set("Cache-Control", "public, max-age=1, "+directive)
				w.Header().Set("Etag", `"1"`)
				fmt.Fprint(w, "for sale")
			}
			tenant := webBackend(t, "new", func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Etag", `"1"`)
				http.ServeContent(w, r, "", time.Time{}, strings.NewReader("tenant"))
			})
			_, b := startRouter(t, cachingService(t), router, tenant.of("tenants"))
			b.get(t, "/").expect(t, 200, "for sale")
			awaitTrue(t, "the visitor gets the tenant's page", func() bool { return b.get(t, "/").expect(t, 200, "").text == "tenant" })
		})
	}
}

func TestAReplayedWriteDropsTheRoutersPage(t *testing.T) {
	var version atomic.Int32
	_, b := startRouter(t, cachingService(t), func(w http.ResponseWriter, r *http.Request) {
		replaying(w, r)
		w.Header().Set("Cache-Control", public)
		fmt.Fprint(w, "version ", version.Load())
	})
	b.get(t, "/").expect(t, 200, "version 0")
	version.Store(1)
	b.get(t, "/").expect(t, 200, "version 0")
	b.do(t, http.MethodPost, "/", nil, "Accept-Language", toAcme).expect(t, 200, "acme")
	b.get(t, "/").expect(t, 200, "version 1")
}

func TestABufferedBodyIsReplayedAtAnySize(t *testing.T) {
	web, large := site("web"), strings.Repeat("l", 3<<20)
	web.Buffer = true
	_, b := startRouter(t, web, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		replaying(w, r)
	})
	for _, body := range []io.Reader{strings.NewReader(large), unsized(large)} {
		b.do(t, http.MethodPost, "/", body, "Accept-Language", toAcme).expect(t, 200, fmt.Sprint("acme got ", len(large)))
	}
}

func TestAReplayAsksForJustItsSleepingTenant(t *testing.T) {
	r, b := startRouter(t, site("web"), replaying)
	snap := *r.router.Snapshot()
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
		for i := range all {
			if all[i].App == "tenants" {
				all[i].Registration = &mesh.Registration{Failing: mesh.Asleep}
			}
		}
	})
	r.router.Update(&snap, time.Now())
	go func() { // as the agents' POP and the agents do
		<-r.router.Waiters().Arrivals()
		demands := r.router.Waiters().Own()
		if !slices.Equal(demands, []wake.Demand{{App: "tenants", Backend: "acme", Clients: 1}}) {
			t.Errorf("the demands are %+v, want one for acme", demands)
		}
		awake, _ := snap.WithAwake([]string{"acme"})
		r.router.Update(awake, time.Now())
	}()
	b.replayed(t, "/", toAcme).expect(t, 200, "acme")
	if left := r.router.Waiters().Own(); left != nil {
		t.Errorf("the demands %+v are left", left)
	}
}

func TestNoVisitorSeesAReplayInJSON(t *testing.T) {
	const replayType, secret = "application/vnd.fly.replay+json", "a token"
	app := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/second" && r.Header.Get("Fly-Replay-Src") == "" {
			w.Header().Set("Fly-Replay", "instance=router")
		}
		w.Header().Set("Content-Type", r.Header.Get("Type"))
		fmt.Fprint(w, secret)
	}
	r, b := startRouter(t, site("web"), app)
	for _, path := range []string{"/", "/second"} {
		for _, contentType := range []string{replayType, replayType + " ; charset=utf-8", strings.ToUpper(replayType)} {
			if got := b.get(t, path, "Type", contentType); got.status != http.StatusBadGateway || strings.Contains(got.text, secret) {
				t.Errorf("%s as %s: %d %q", path, contentType, got.status, got.text)
			}
		}
		b.get(t, path, "Type", "application/json").expect(t, 200, secret)
	}
	r.server.Set(r.port, site("web"))
	r.browser(t, "HTTP/1.1").get(t, "/", "Type", replayType).expect(t, 200, secret)
}
