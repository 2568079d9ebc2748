package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/match"
	"github.com/edgeproxy/edgeproxy/proxy/access"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

var asTester = []string{"X-Canary", "1"}

// withCanary gives a service the app next, which only a rule reaches.
func withCanary(t testing.TB, service mesh.Service, moreRules ...string) mesh.Service {
	rules, err := match.Parse(strings.Join(append(moreRules, "next if header X-Canary"), ","))
	if err != nil {
		t.Fatal(err)
	}
	service.SendTo, service.Match = mesh.Shares{{App: service.App, Parts: mesh.AllParts}, {App: "next"}}, rules
	return service
}

// namedBackends returns backends that respond with their ids, which begin with their apps.
func namedBackends(t *testing.T, ids ...string) (all []target) {
	for _, id := range ids {
		app, _, _ := strings.Cut(id, "-")
		all = append(all, webBackend(t, id, saying(id)).of(app))
	}
	return all
}

func startWithRules(t *testing.T, targets []target, services ...mesh.Service) (webRelay, browser) {
	r := startSites(t, setup{quiet: true, targets: targets, ttl: time.Hour, Forwarders: loopback}, services[len(services)-1])
	r.setServices(nil, services...)
	return r, r.browser(t, "HTTP/1.1")
}

func TestATesterKeepsItsBackendAndMovesNoColleague(t *testing.T) {
	for name, option := range map[string]func(*mesh.Service){
		"address":        func(*mesh.Service) {},
		"cookie":         func(s *mesh.Service) { s.AffinityCookie = true },
		"address as key": func(s *mesh.Service) { s.AffinityKey = "address" },
		"key":            func(s *mesh.Service) { s.AffinityKey = "query:room" },
	} {
		t.Run(name, func(t *testing.T) {
			service := withCanary(t, site("web"))
			option(&service)
			_, b := startWithRules(t, namedBackends(t, "web-1", "web-2", "web-3", "next-1", "next-2", "next-3"), service)
			used := map[string]bool{}
			for i := range 12 {
				path, office := fmt.Sprint("/?room=", i), []string{"X-Forwarded-For", fmt.Sprint("192.0.2.", i+1)}
				colleague := b.get(t, path, office...).expect(t, 200, "web-")
				cookie, _, _ := strings.Cut(colleague.header.Get("Set-Cookie"), ";")
				tester := append([]string{"X-Canary", "1", "Cookie", cookie}, office...)
				first := b.get(t, path, tester...).expect(t, 200, "next-")
				for range 3 {
					if a := b.get(t, path, tester...).expect(t, 200, first.text); a.header["Set-Cookie"] != nil {
						t.Errorf("the tester gets the cookie %q", a.header["Set-Cookie"])
					}
					b.get(t, path, office...).expect(t, 200, colleague.text)
				}
				used[first.text] = true
			}
			if len(used) < 2 {
				t.Errorf("all testers use %v", used)
			}
		})
	}
}

func TestAMatchedRequestGetsOnlyItsAppOrTheFallback(t *testing.T) {
	targets := append(namedBackends(t, "web-1"), deadBackend(t, "next-1").of("next"))
	service := withCanary(t, site("web"))
	r, b := startWithRules(t, targets, service)
	b.get(t, "/", asTester...).expect(t, 503, "")
	awaitTrue(t, "the failure counts for next", func() bool { return r.server.Outcomes()["next"].Failed() == 1 })
	if counts := r.server.Outcomes()["web"]; counts != (outcome.Counts{}) {
		t.Errorf("the site counts %v", counts)
	}
	service.Fallback = "web"
	r.setServices(nil, service)
	b.get(t, "/", asTester...).expect(t, 200, "web-1")
}

func TestAnAppThatOnlyRulesReachStandsInForNoOther(t *testing.T) {
	_, b := startWithRules(t, append(namedBackends(t, "next-1"), deadBackend(t, "web-1")), withCanary(t, site("web")))
	b.get(t, "/").expect(t, 503, "")
	b.get(t, "/", asTester...).expect(t, 200, "next-1")
}

func TestATestersSessionOutlastsAHigherShare(t *testing.T) {
	service := withCanary(t, site("web"))
	service.AffinityKey = "query:room"
	r, b := startWithRules(t, namedBackends(t, "web-1", "next-1", "next-2", "next-3"), service)
	var before []string
	for i := range 12 {
		before = append(before, b.get(t, fmt.Sprint("/?room=", i), asTester...).text)
	}
	service.SendTo = mesh.Shares{{App: "web"}, {App: "next", Parts: mesh.AllParts}}
	r.setServices(nil, service)
	for i, backend := range before {
		b.get(t, fmt.Sprint("/?room=", i), asTester...).expect(t, 200, backend)
	}
}

func TestClientRulesOfTheChosenAppApply(t *testing.T) {
	r, b := startWithRules(t, namedBackends(t, "web-1", "next-1"), withCanary(t, site("web")))
	r.server.SetAccess(access.New([]mesh.ClientRule{{ID: "all", App: "next"}}, time.Now()))
	b.get(t, "/", asTester...).expect(t, 403, "")
	b.get(t, "/").expect(t, 200, "web-1")
}

func TestMaintenanceOfTheChosenAppApplies(t *testing.T) {
	_, b := startWithRules(t, namedBackends(t, "web-1", "next-1"), mesh.Service{App: "next", Maintenance: true}, withCanary(t, site("web")))
	b.get(t, "/", asTester...).expect(t, 503, "")
	b.get(t, "/").expect(t, 200, "web-1")
}

func TestAHeaderThatARouteReplacesChoosesNothing(t *testing.T) {
	service := withCanary(t, withRoutes(t, site("web"), `/set request_header="x-canary: 1"`, "/removed request_header=-X-Canary"))
	_, b := startWithRules(t, namedBackends(t, "web-1", "next-1"), service)
	for path, want := range map[string]string{"/set": "web-1", "/removed": "web-1", "/": "next-1"} {
		b.get(t, path, asTester...).expect(t, 200, want)
	}
}

func TestNoRuleChoosesALoginServer(t *testing.T) {
	refuses := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }
	targets := append(namedBackends(t, "web-1", "next-1"), webBackend(t, "sso-1", refuses).of("sso"))
	_, b := startWithRules(t, targets, withCanary(t, mesh.Service{App: "sso"}), withCanary(t, withRoutes(t, site("web"), "/ forward_auth=sso/")))
	b.get(t, "/", asTester...).expect(t, 401, "")
}

func TestCachesKeepTheAppsOfRulesApart(t *testing.T) {
	shared := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Cache-Control", public)
			w.Header().Set("Vary", "x-canary")
			fmt.Fprint(w, text)
		}
	}
	targets := []target{webBackend(t, "a", shared("old")), webBackend(t, "b", shared("new")).of("next")}
	_, b := startWithRules(t, targets, withCanary(t, cachingService(t), "next if header Accept-Language=tlh", "next if cookie beta"))
	for _, status := range []string{"miss", "hit"} {
		for language, want := range map[string]string{"tlh": "new", "en": "old"} {
			h := b.get(t, "/", "Accept-Language", language).expect(t, 200, want).header
			isPrivate, hasVary := strings.Contains(h.Get("Cache-Control"), "private"), strings.Contains(h.Get("Vary")+",", "x-canary, Accept-Language, Cookie,")
			if isPrivate != (want == "new") || !hasVary || !strings.Contains(h.Get("Cache-Status"), status) {
				t.Errorf("a %s of the %s page has %v", status, want, h)
			}
		}
	}
}

func TestTheAppOfIfMissingRespondsPrivatelyToATester(t *testing.T) {
	targets := append(namedBackends(t, "web-1", "api-1"), webBackend(t, "next-1", http.NotFound).of("next"))
	_, b := startWithRules(t, targets, withCanary(t, withRoutes(t, site("web"), "/ to=web if_missing=api")))
	if h := b.get(t, "/", asTester...).expect(t, 200, "api-1").header; h.Get("Cache-Control") != "private" || h.Get("Vary") != "X-Canary" {
		t.Errorf("the response has %v", h)
	}
}
