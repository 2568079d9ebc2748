package monitor_test

import (
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

func TestRequestLooksLikeThatOfAVisitor(t *testing.T) {
	inShop(t, "directly and through a link", func(s *shop) {
		s.browse("/")
		checks := append(s.near.takeChecks(), s.far.takeChecks()...)
		if len(checks) != 2 {
			s.t.Fatalf("%d trials", len(checks))
		}
		want := map[string]string{"X-Forwarded-For": "192.88.99.254", "X-Real-Ip": "192.88.99.254", "X-Forwarded-Proto": "https",
			"X-Forwarded-Host": "shop.test", "Edgeproxy-Pop": "eu-1", "Edgeproxy-Check": "1"}
		for _, r := range checks {
			for name, value := range want {
				if r.Header.Get(name) != value {
					s.t.Errorf("%s is %q, want %q", name, r.Header.Get(name), value)
				}
			}
			if r.Host != "shop.test" || r.RequestURI != "/" || len(r.Header.Get("X-Request-Id")) != 32 {
				s.t.Errorf("the request is for %s%s, with %v", r.Host, r.RequestURI, r.Header)
			}
		}
	})
}

func TestTrialComesHourlyAfterAVisitor(t *testing.T) {
	inShop(t, "with a witness", func(s *shop) {
		time.Sleep(time.Minute)
		s.expectChecks(0, 0)
		s.browse("/about / /")
		s.expectChecks(1, 1)
		s.upgrade()
		s.browse("/")
		time.Sleep(time.Hour)
		s.expectChecks(0, 0)
		s.browse("/ /")
		s.expectChecks(1, 1)
	})
	inShop(t, "alone, only if a visitor has got /", func(s *shop) {
		s.removeFar()
		s.browse("/about")
		s.expectChecks(0, 0)
		s.browse("/")
		s.expectChecks(1, 0)
	})
	inShop(t, "not while the backend is full", func(s *shop) {
		s.change(func(snap *mesh.Snapshot) {
			meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].HardLimit = 1 })
		})
		s.router.Slots.Inherit("near", 1)
		s.browse("/")
		s.expectChecks(0, 0)
		s.router.Slots.Inherit("near", -1)
		s.browse("/")
		s.expectChecks(1, 1)
	})
	inShop(t, "without ejection, not for the witness", func(s *shop) {
		s.tracker.SetEnabled(false)
		s.browse("/about /")
		s.expectChecks(1, 0)
	})
}

func TestProberIsOff(t *testing.T) {
	edit := func(edit func(*mesh.Snapshot)) func(*shop) { return func(s *shop) { s.change(edit) } }
	route := func(text string) func(*shop) { return func(s *shop) { s.route(text) } }
	for name, turnOff := range map[string]func(*shop){
		"health check off": edit(func(snap *mesh.Snapshot) {
			meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].Check = &mesh.Check{Kind: mesh.CheckOff} })
		}),
		"directory": edit(func(snap *mesh.Snapshot) {
			meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].Files = "/srv" })
		}),
		"maintenance": edit(func(snap *mesh.Snapshot) { snap.Services[0].Maintenance = true }),
		"drained POP": edit(func(snap *mesh.Snapshot) { snap.Maintenance = map[string]mesh.Maintenance{"eu-1": {}} }),
		"TCP":         edit(func(snap *mesh.Snapshot) { snap.Services[0].HTTP = "" }),
		"redirect":    route("=/ redirect=/app"),
		"status":      route("=/ status=404"),
	} {
		inShop(t, name, func(s *shop) {
			turnOff(s)
			s.browse("/")
			if result := s.prober.CheckHome(s.t.Context(), s.page()); !result.IsOff {
				s.t.Errorf("the result is %+v", result)
			}
			s.expectChecks(0, 0)
		})
	}
}

func TestRepliesAreJudgedByTheTrial(t *testing.T) {
	for name, c := range map[string]struct {
		trial, later behavior
		want         outcome.Outcome
	}{
		"500":       {status(200), status(500), outcome.ServerError},
		"crash":     {status(200), status(0), outcome.Closed},
		"hang":      {status(200), hangs, outcome.Timeout},
		"new 400":   {status(200), status(400), outcome.Rejected},
		"new 404":   {status(401), status(404), outcome.Rejected},
		"usual 404": {status(404), status(404), outcome.Served},
		"new 403":   {status(200), status(403), outcome.Served},
		"slow page": {delayed(8*time.Second, status(200)), delayed(20*time.Second, status(200)), outcome.Served},
	} {
		inShop(t, name, func(s *shop) {
			s.removeFar()
			s.near.set(filter(c.trial, status(200)))
			s.browse("/")
			time.Sleep(time.Minute)
			s.near.set(c.later)
			if got := s.prober.CheckHome(s.t.Context(), s.page()).Outcome; got != c.want {
				s.t.Errorf("the outcome is %s, want %s", got, c.want)
			}
		})
	}
}

func TestRedirectsAreFollowedWithinTheApp(t *testing.T) {
	for location, want := range map[string]string{
		"/login?next=/":           "shop.test/ shop.test/login?next=/",
		"https://10.0.0.1:80/a":   "shop.test/ shop.test/a",
		"https://WWW.shop.test/a": "shop.test/ www.shop.test/a",
		"/first":                  "shop.test/ shop.test/first shop.test/second",
		"/":                       "shop.test/",
		"http://shop.test/a":      "shop.test/",
		"https://other.test/a":    "shop.test/",
		"/blog/a":                 "shop.test/",
	} {
		inShop(t, location, func(s *shop) {
			s.route("/blog to=blog")
			s.near.set(byPath("/", redirect(location), byPath("/first", redirect("/second"), byPath("/second", redirect("/third"), status(200)))))
			s.browse("/")
			var asked []string
			for _, r := range s.near.takeChecks() {
				asked = append(asked, r.Host+r.RequestURI)
			}
			if got := strings.Join(asked, " "); got != want {
				s.t.Errorf("the POP has asked for %s, want %s", got, want)
			}
		})
	}
}

func TestBackendMisleadsOnlyIfVisitorsContradictItsTrials(t *testing.T) {
	works, fails := status(200), status(500)
	filesOnly, toLogin := byPath("/logo", works, fails), redirect("/login")
	for name, c := range map[string]struct {
		before, after string // paths
		change        behavior
		want          bool
	}{
		"filter":                        {"", "/ /", filter(fails, works), true},
		"filter that closes":            {"/", "/ /", filter(status(0), works), true},
		"new filter with 404":           {"/", "/ /", filter(status(404), works), true},
		"filter behind a redirect":      {"", "/ /login", byPath("/", toLogin, filter(fails, works)), true},
		"API without a home page":       {"", "/a /b", byPath("/", fails, works), true},
		"filter and one visitor":        {"", "/", filter(fails, works), false},
		"outage that spares files":      {"/", "/logo /logo /logo", filesOnly, false},
		"outage that spares a redirect": {"/", "/ / /", byPath("/", toLogin, fails), false},
		"outage of an API":              {"/a", "/logo /a /logo /a /logo", filesOnly, false},
	} {
		inShop(t, name, func(s *shop) {
			s.removeFar()
			if strings.Contains(name, "API") {
				s.change(func(snap *mesh.Snapshot) {
					meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: "other", App: "shop", Region: "us", Addr: netip.MustParseAddrPort("10.0.0.3:80"), Healthy: true})
				})
			}
			s.browse(c.before)
			time.Sleep(time.Hour)
			s.near.set(c.change)
			s.browse(c.after)
			s.expectMisleading(c.want)
			if result := s.prober.CheckHome(s.t.Context(), s.page()); result.IsOff != c.want || !c.want && result.TrialsFailSince.IsZero() {
				s.t.Errorf("the result for alerts is %+v", result)
			}
		})
	}
}

func TestWhatEndsAMisleadingRecord(t *testing.T) {
	for name, end := range map[string]func(*shop){
		"accept": func(s *shop) { s.prober.Forget("shop") },
		"another address": func(s *shop) {
			s.change(func(snap *mesh.Snapshot) {
				meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[1].Addr = netip.MustParseAddrPort("10.0.0.1:81") })
			})
		},
		"removal": func(s *shop) {
			s.change(func(snap *mesh.Snapshot) { snap.Backends = mesh.NewBackends(meshtest.Backends(snap.Backends)[0]) })
		},
		"later trial": func(s *shop) {
			s.near.set(status(200))
			time.Sleep(time.Hour)
			s.browse("/")
		},
	} {
		inShop(t, name, func(s *shop) {
			s.near.set(filter(status(500), status(200)))
			s.browse("/ /")
			s.upgrade()
			s.expectMisleading(true)
			end(s)
			time.Sleep(2 * time.Second)
			if record := s.prober.Records()["near"]; record.Cause != "" {
				s.t.Errorf("the record is %+v", record)
			}
		})
	}
}

func TestFailingTrialsBecomeRare(t *testing.T) {
	inShop(t, "an hour of visitors", func(s *shop) {
		s.browse("/")
		s.near.set(byPath("/", status(http.StatusInternalServerError), status(200)))
		time.Sleep(time.Hour)
		s.browse(strings.Repeat("/logo ", 1800))
		if n := len(s.near.takeChecks()); n < 5 || n > 15 {
			s.t.Errorf("%d trials", n)
		}
	})
}

func TestCallersShareARequestUntilItIsLate(t *testing.T) {
	inShop(t, "three callers", func(s *shop) {
		s.near.set(delayed(time.Second, status(200)))
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				if result := s.prober.CheckHome(s.t.Context(), s.page()); result.Status != 200 {
					s.t.Errorf("the result is %+v", result)
				}
			})
			time.Sleep(300 * time.Millisecond)
		}
		callers.Wait()
		s.expectChecks(2, 0)
	})
}
