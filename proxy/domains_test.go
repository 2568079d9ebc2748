package proxy

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const askTarget = "/allow?domain=shop.test"

// domainSite returns the site web with the option on_demand_tls.
func domainSite(t *testing.T, routes ...string) mesh.Service {
	s := withRoutes(t, site("web"), routes...)
	s.SNI, s.Cert, s.OnDemandTLS = []string{"*", "web.example", "www.web.example"}, mesh.SourceACME, "/allow"
	return s
}

func (r webRelay) expectAnswerOfApp(t *testing.T, site mesh.Service, want int) {
	t.Helper()
	if got, err := r.server.AskApp(t.Context(), &site, askTarget); got != want || (err != nil) != (want == 0) {
		t.Errorf("with the routes %v: status %d, %v; want %d", site.Routes, got, err, want)
	}
}

func TestQuestionAboutADomainLooksLikeAVisitOfTheSite(t *testing.T) {
	app := webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
		got := strings.Join([]string{r.Method, r.Header.Get("X-Forwarded-Proto"), r.Host, r.RequestURI}, " ")
		if want := "GET https web.example " + askTarget; got != want {
			t.Errorf("the app got %q, want %q", got, want)
		}
		w.WriteHeader(http.StatusNotFound)
	})
	startSites(t, setup{targets: []target{app}}).expectAnswerOfApp(t, domainSite(t), 404)
}

func TestQuestionAboutADomainFollowsRoutesToAnApp(t *testing.T) {
	api := webBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(map[string]int{"/allow": 201, "/": 202, "/v2": 203}[r.URL.Path])
	})
	r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("web")), api.of("api")}})
	for route, want := range map[string]int{
		"/allow to=api": 201, "web.example/allow to=api": 201, "/allow to=api strip": 202, "/allow to=api rewrite=/v2": 203,
		"/other to=api": 200, "www.web.example/allow to=api": 200, "/allow to=nothing": 0,
	} {
		r.expectAnswerOfApp(t, domainSite(t, route), want)
	}
}

func TestQuestionAboutADomainSkipsGuardsMaintenanceAndTheCache(t *testing.T) {
	var requests atomic.Int64
	app := webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		shareFor(w, "60")
	})
	inMaintenance, caching := domainSite(t), domainSite(t)
	inMaintenance.Maintenance, caching.Cache = true, true
	sites := []mesh.Service{inMaintenance, caching}
	for _, guard := range []string{"user=ann:HASH", "allow=192.0.2.0/24", "rate_limit=1/1h", "status=404", "forward_auth=sso/"} {
		sites = append(sites, domainSite(t, "/ "+guard))
	}
	r := startSites(t, setup{targets: []target{app}})
	for _, s := range sites {
		r.server.Set(r.port, s)
		r.setServices(nil, s)
		r.expectAnswerOfApp(t, s, 200)
		r.expectAnswerOfApp(t, s, 200)
	}
	if got := requests.Load(); got != int64(2*len(sites)) {
		t.Errorf("the app got %d of %d questions", got, 2*len(sites))
	}
}

func TestFallbackGivesNoAnswerAboutADomain(t *testing.T) {
	s := domainSite(t)
	s.Fallback = "sorry"
	r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("back soon")).of("sorry")}})
	r.setServices(nil, s)
	r.expectAnswerOfApp(t, s, 0)
}

// oneDomain has a certificate for one name from the first wait for it on. It has none for the site.
type oneDomain struct {
	onlyCert
	awaited sync.Map // by name
}

func (*oneDomain) GetCertificate(*tls.ClientHelloInfo, []string) (*tls.Certificate, error) {
	return nil, nil
}

func (d *oneDomain) AwaitDomain(_ context.Context, _ *mesh.Service, name string, _ netip.Addr) {
	d.awaited.Store(name, true)
}

func (d *oneDomain) DomainCertificate(name string) *tls.Certificate {
	if _, isAwaited := d.awaited.Load(name); !isAwaited || name != d.one.Leaf.DNSNames[0] {
		return nil
	}
	return &d.one
}

func TestHandshakeAtACustomDomainWaitsAndCountsForNoWarning(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			certs := &oneDomain{onlyCert: onlyCert{certFor(t, "shop.test")}}
			r := startSitesWith(t, impl, setup{Certificates: certs, Domains: certs}, domainSite(t))
			for i, c := range []struct {
				name, plain, protocol string
				isServed, waits       bool
				counted               uint64 // handshakes so far
			}{
				{"Shop.test", "shop.test", "http/1.1", true, true, 0},
				{"stranger.test", "stranger.test", "http/1.1", false, true, 0},
				{"checked.test", "checked.test", challengeProtocol, false, false, 0},
				{"web.example", "web.example", "http/1.1", false, false, 1},
			} {
				conn := tls.Client(dial(t, r.addr), &tls.Config{ServerName: c.name, NextProtos: []string{c.protocol}, InsecureSkipVerify: true})
				err := conn.Handshake()
				_ = conn.CloseWrite() // it fails without a handshake
				_, _ = io.Copy(io.Discard, conn)
				conn.Close()
				eventually(t, "the end of the connection", func() bool { return r.Stats().Accepted == uint64(i+1) && r.Active() == 0 })
				_, hasWaited := certs.awaited.Load(c.plain)
				counted, logged := r.server.Clients().Sites()["web"].Changes(), r.log.lines(t, "closing the connection of a TLS client")
				if (err == nil) != c.isServed || hasWaited != c.waits || counted != c.counted || uint64(len(logged)) != c.counted {
					t.Errorf("%+v: %v; waited %t, counted %d, logged %d", c, err, hasWaited, counted, len(logged))
				}
			}
		})
	}
}
