package monitor_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

const stranger = 66

// visit sends a visitor where the proxy would, and returns that backend.
func (s *shop) visit(who byte, path string) *app {
	e := s.tracker.EjectionOf("near")
	if e == nil {
		s.visitAt(s.near, who, path)
		return s.near
	}
	isServedKind, isSecondBest := path != "/odd", path != "/" && !s.page().Served.IsZero()
	if !isServedKind || s.tracker.TakeVisit("shop", client(who), isSecondBest, time.Now()) == nil {
		s.visitAt(s.far, who, path)
		return s.far
	}
	if code := s.visitAt(s.near, who, path); code == http.StatusOK || code == http.StatusFound {
		s.tracker.Disprove(e, path == "/" && code == http.StatusOK, time.Now())
	}
	return s.near
}

// breakNear changes the near backend, and lets a visitor meet that.
func (s *shop) breakNear(b behavior) {
	s.near.takeChecks()
	s.far.takeChecks()
	s.near.set(b)
	s.running.Go(func() { s.visitAt(s.near, stranger, "/odd") })
}

// await returns the time until near is ejected or not, or -1 if that takes longer than limit.
func (s *shop) await(ejected bool, limit time.Duration) time.Duration {
	for began := time.Now(); time.Since(began) <= limit; time.Sleep(100 * time.Millisecond) {
		if (s.tracker.EjectionOf("near") != nil) == ejected {
			return time.Since(began)
		}
	}
	return -1
}

func (s *shop) expect(ejected bool, within time.Duration) {
	s.t.Helper()
	if s.await(ejected, within) < 0 {
		s.t.Fatalf("after %v near is ejected: %v", within, !ejected)
	}
}

func (s *shop) expectNot(ejected bool, during time.Duration) {
	s.t.Helper()
	if took := s.await(ejected, during); took >= 0 {
		s.t.Fatalf("after %v near is ejected: %v", took, ejected)
	}
}

func (s *shop) isHeld() bool {
	hold, holds := s.tracker.Hold(s.router.Slots.Get("near"))
	if holds {
		hold.End()
	}
	return holds
}

func TestOutlierIsEjectedAndReturns(t *testing.T) {
	for name, c := range map[string]struct {
		fault         behavior
		heldAt, outAt time.Duration
		want          outlier.Reason
	}{
		"500":             {status(500), 0, time.Second, outlier.Reason{Outcome: outcome.ServerError, Status: 500}},
		"503":             {status(503), 0, time.Second, outlier.Reason{Outcome: outcome.ServerError, Status: 503}},
		"crash":           {status(0), 0, time.Second, outlier.Reason{Outcome: outcome.Closed}},
		"hang":            {hangs, 1500 * time.Millisecond, 4 * time.Second, outlier.Reason{Outcome: outcome.Timeout}},
		"behind redirect": {byPath("/", redirect("/login"), status(502)), 0, time.Second, outlier.Reason{Outcome: outcome.ServerError, Status: 502}},
	} {
		inShop(t, name, func(s *shop) {
			s.browse("/")
			s.breakNear(c.fault)
			if time.Sleep(c.heldAt + time.Millisecond); !s.isHeld() {
				s.t.Errorf("visitors do not wait after %v", c.heldAt)
			}
			s.expectNot(true, c.outAt-c.heldAt-100*time.Millisecond)
			s.expect(true, 100*time.Millisecond)
			if e := s.tracker.EjectionOf("near"); e.Reason != c.want || e.Witness != "far" {
				s.t.Errorf("ejected for %+v beside %s", e.Reason, e.Witness)
			}
			s.expectNot(false, time.Minute)
			s.near.set(status(404))
			s.expectNot(false, time.Minute)
			s.near.set(status(200))
			s.expectNot(false, 1900*time.Millisecond)
			s.expect(false, 1200*time.Millisecond)
		})
	}
}

func TestWhatEjectsNobody(t *testing.T) {
	planned := func(_ *http.Request, h http.Header) int { h.Set("Retry-After", "60"); return 503 }
	works, fails := status(200), status(500)
	for name, c := range map[string]struct{ near, far behavior }{
		"one broken page":     {byPath("/odd", fails, works), works},
		"one page that hangs": {byPath("/odd", hangs, works), works},
		"Retry-After":         {planned, works},
		"404":                 {byPath("/", status(404), fails), works},
		"shared database":     {fails, fails},
		"both hang":           {hangs, hangs},
		"slow witness":        {fails, delayed(1100*time.Millisecond, works)},
		"witness refuses":     {fails, status(403)},
		"witness is empty":    {fails, status(404)},
	} {
		inShop(t, name, func(s *shop) {
			s.browse("/")
			s.far.set(c.far)
			s.breakNear(c.near)
			s.expectNot(true, 20*time.Second)
			if n := len(s.near.takeChecks()); n == 0 || n > 3 || s.isHeld() {
				s.t.Errorf("near has got %d requests, and visitors wait: %v", n, s.isHeld())
			}
		})
	}
}

func TestServedVisitorOutweighsTheRequests(t *testing.T) {
	for name, c := range map[string]struct {
		status  int
		path    string
		ejected bool
	}{"home page": {500, "/", false}, "overload": {503, "/logo", false}, "only a file": {500, "/logo", true}} {
		inShop(t, name, func(s *shop) {
			s.browse("/")
			s.breakNear(filter(status(c.status), byPath("/odd", status(500), status(200))))
			time.Sleep(300 * time.Millisecond)
			s.visitAt(s.near, 1, c.path)
			if ejected := s.await(true, 10*time.Second) >= 0; ejected != c.ejected {
				s.t.Errorf("ejected: %v", ejected)
			}
		})
	}
}

func TestWhichBackendsAreJudged(t *testing.T) {
	inShop(t, "behind a login", func(s *shop) {
		s.near.set(filter(status(401), status(200)))
		s.far.set(filter(status(401), status(200)))
		s.browse("/")
		s.breakNear(status(500))
		s.expect(true, 2*time.Second)
	})
	inShop(t, "an API without a home page", func(s *shop) {
		s.near.set(byPath("/", status(404), status(200)))
		s.far.set(byPath("/", status(404), status(200)))
		s.browse("/v1")
		s.breakNear(status(502))
		s.expect(true, 2*time.Second)
	})
	inShop(t, "the target of a route", func(s *shop) {
		s.route("/api to=api strip\n=/ redirect=/docs")
		s.change(func(snap *mesh.Snapshot) {
			meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) {
				all[0].App, all[1].App, snap.Sites = "api", "api", map[string][]string{"api": {"shop"}}
			})
		})
		s.browse("/api/v1")
		s.breakNear(status(502))
		s.expect(true, 2*time.Second)
		if r := s.near.takeChecks()[0]; r.Host != "shop.test" || r.RequestURI != "/" {
			s.t.Errorf("the POP has asked for %s%s", r.Host, r.RequestURI)
		}
	})
	inShop(t, "a new one, after four visitors", func(s *shop) {
		s.near.set(status(500))
		for who := range byte(4) {
			s.expectNot(true, 3*time.Second)
			s.visit(who, "/")
		}
		s.expect(true, 2*time.Second)
	})
	inShop(t, "one that broke before it had a witness", func(s *shop) {
		both := s.router.Snapshot()
		s.removeFar()
		s.browse("/v1")
		s.near.set(status(500))
		s.router.Update(both, time.Now())
		for who := range byte(4) {
			s.expectNot(true, 3*time.Second)
			s.visit(10+who, "/v1")
		}
		s.expect(true, 2*time.Second)
	})
	inShop(t, "not an untried one that serves", func(s *shop) {
		s.near.set(filter(status(500), byPath("/odd", status(500), status(200))))
		s.browse("/")
		for who := range byte(8) {
			s.visit(10+who, "/odd")
			s.expectNot(true, time.Second)
		}
	})
	inShop(t, "not a misleading one", func(s *shop) {
		s.near.set(filter(status(500), byPath("/odd", status(500), status(200))))
		s.browse("/ /")
		for who := range byte(8) {
			s.visit(who, "/odd")
			s.expectNot(true, 3*time.Second)
		}
	})
	inShop(t, "by their own check", func(s *shop) {
		s.change(func(snap *mesh.Snapshot) {
			check := &mesh.Check{Kind: mesh.CheckHTTP, Path: "/health?key=s3cret", From: 200, Below: 300, Timeout: 2 * time.Second}
			meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Check, all[1].Check = check, check })
		})
		s.breakNear(byPath("/health", status(200), status(500)))
		s.expectNot(true, 20*time.Second)
		s.breakNear(byPath("/", status(200), status(500)))
		s.expect(true, 2*time.Second)
		if path := s.tracker.EjectionOf("near").Reason.Path; path != "/health" {
			s.t.Errorf("ejected for %q", path)
		}
	})
}

func TestRelapseDoublesThePasses(t *testing.T) {
	inShop(t, "up to 48, and for five minutes", func(s *shop) {
		s.browse("/")
		for i, passes := range []time.Duration{3, 6, 12, 24, 48, 48, 3} {
			if i == 6 {
				time.Sleep(5 * time.Minute)
			}
			s.breakNear(status(500))
			s.expect(true, 2*time.Second)
			s.near.set(status(200))
			until := s.tracker.EjectionOf("near").Until()
			if took := s.await(false, time.Minute); took.Round(time.Second) != passes*time.Second {
				s.t.Errorf("ejection %d has lasted %v, and was to end at %v", i, took, until)
			}
		}
	})
}

func TestEjectionEndsWhenTheProberIsOff(t *testing.T) {
	inShop(t, "maintenance", func(s *shop) {
		s.browse("/")
		s.breakNear(status(500))
		s.expect(true, 2*time.Second)
		s.change(func(snap *mesh.Snapshot) { snap.Services[0].Maintenance = true })
		s.expect(false, 2*time.Second)
	})
}

func TestEjectionOutlastsAnUpgrade(t *testing.T) {
	inShop(t, "and ends in the new process", func(s *shop) {
		s.browse("/")
		s.breakNear(status(502))
		s.expect(true, 2*time.Second)
		before := s.tracker.EjectionOf("near")
		s.upgrade()
		s.expectNot(false, time.Minute)
		if e := s.tracker.EjectionOf("near"); e.Reason != before.Reason || e.Witness != "far" || !e.Since.Equal(before.Since) {
			s.t.Errorf("ejected for %+v beside %s since %v", e.Reason, e.Witness, e.Since)
		}
		s.near.set(status(200))
		s.expect(false, 4*time.Second)
	})
}

// TestStrangerEjectsNoHealthyBackendForGood: the stranger goes on failing, and a visitor comes every 10 s.
func TestStrangerEjectsNoHealthyBackendForGood(t *testing.T) {
	works := status(200)
	newFilter := filter(status(500), byPath("/odd", status(500), works))
	slowHome := func(d time.Duration) behavior { return byPath("/", delayed(d, works), byPath("/odd", hangs, works)) }
	for name, c := range map[string]struct {
		page       string
		change     behavior
		within     time.Duration
		misleading bool
	}{
		"new filter":           {"/", newFilter, 5 * time.Minute, true},
		"new filter of an API": {"/v1", newFilter, 5 * time.Minute, false},
		"/ takes 3 s":          {"/", slowHome(3 * time.Second), 20 * time.Second, false},
		"/ takes 12 s":         {"/", slowHome(12 * time.Second), 5 * time.Minute, false},
	} {
		inShop(t, name, func(s *shop) {
			s.browse(c.page)
			s.breakNear(c.change)
			s.expect(true, 5*time.Second)
			for began := time.Now(); time.Since(began) < 2*time.Hour; {
				if isEjected := s.tracker.EjectionOf("near") != nil; isEjected && time.Since(began) >= c.within {
					s.t.Fatalf("near is ejected after %v", time.Since(began))
				}
				s.running.Go(func() { s.visit(stranger, "/odd") })
				time.Sleep(5 * time.Second)
				s.visit(1, c.page)
				time.Sleep(5 * time.Second)
			}
			s.expectMisleading(c.misleading)
		})
	}
}

func TestBrokenAPIThatServesOneSimpleRequestIsEjectedAgain(t *testing.T) {
	inShop(t, "after four failed visitors", func(s *shop) {
		s.browse("/version")
		s.breakNear(byPath("/version", status(200), status(500)))
		s.expect(true, 2*time.Second)
		time.Sleep(outlier.VisitEvery)
		s.visit(1, "/version")
		s.expect(false, 0)
		for who := range byte(4) {
			time.Sleep(4 * time.Second)
			s.visit(10+who, "/orders")
			s.visit(10+who, "/orders")
		}
		s.expect(true, 2*time.Second)
	})
}

func TestRedirectMakesNoBrokenBackendMisleading(t *testing.T) {
	inShop(t, "from www, while the app is dead", func(s *shop) {
		s.browse("/")
		s.breakNear(status(500))
		s.expect(true, 2*time.Second)
		time.Sleep(outlier.VisitEvery)
		s.near.set(filter(status(500), redirect("https://shop.test/")))
		s.visit(2, "/")
		s.expect(false, 0)
		for range 10 { // trials fail meanwhile
			time.Sleep(10 * time.Second)
			s.visit(2, "/")
		}
		s.expectMisleading(false)
		s.near.set(status(500))
		for who := range byte(4) {
			time.Sleep(4 * time.Second)
			s.visit(10+who, "/")
		}
		s.expect(true, 2*time.Second)
	})
	inShop(t, "but the pages behind it do", func(s *shop) {
		s.near.set(filter(status(500), byPath("/", redirect("/login"), status(200))))
		s.browse("/ / /")
		s.expectMisleading(false)
		s.browse("/login /login")
		s.expectMisleading(true)
	})
}

func TestOutlierReturnsWithoutAVisitorOfTheHomePage(t *testing.T) {
	inShop(t, "a deploy has removed it", func(s *shop) {
		s.browse("/")
		s.breakNear(status(502))
		s.expect(true, 2*time.Second)
		s.near.set(status(404))
		s.expectNot(false, time.Minute)
		s.far.set(status(404))
		s.expect(false, 4*time.Second)
	})
	inShop(t, "an API with a new filter", func(s *shop) {
		s.browse("/ /v1")
		s.breakNear(filter(status(500), byPath("/odd", status(500), status(200))))
		s.expect(true, 2*time.Second)
		time.Sleep(outlier.VisitEvery + outlier.HomeWait)
		s.visit(1, "/v1")
		s.expect(false, 0)
		time.Sleep(time.Second)
		s.expectMisleading(false)
	})
}
