package queue_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

var (
	visitor = route.Query{App: "web", Client: netip.MustParseAddr("203.0.113.7")}
	browser = affinity.Session{Waits: true}
)

func cookieFor(backend string) affinity.Session {
	return affinity.Session{Waits: true, ByCookie: true, Token: affinity.CookieToken("web", backend)}
}

func (p *pop) askAs(t *testing.T, session affinity.Session) <-chan search.Step {
	return p.askFor(t.Context(), &search.Goal{Query: visitor, Session: session, Since: time.Now()})
}

// visit makes a whole request, which must get this backend after about this time.
func (p *pop) visit(t *testing.T, session affinity.Session, backend string, wait time.Duration) {
	t.Helper()
	began := time.Now()
	c := (<-p.askAs(t, session)).Choice
	if took := time.Since(began); c.Backend == nil || c.Backend.ID != backend || took.Truncate(time.Second/2) != wait {
		t.Fatalf("got %+v after %s, want %s after %s", c.Backend, took, backend, wait)
	}
	p.router.Bind(visitor, c, time.Now())
	p.Release(c, 0)
}

// withBoundVisitor runs a test in which the visitor is bound to a, which is full. b has room.
func withBoundVisitor(t *testing.T, test func(*testing.T, *pop)) {
	withPOP(t, func(t *testing.T, p *pop) {
		p.router.Bind(visitor, p.a, time.Now())
		p.Release(p.b, 0)
		test(t, p)
	})
}

func TestBrowserWaitsForItsBackendInEachBusyMoment(t *testing.T) {
	withBoundVisitor(t, func(t *testing.T, p *pop) {
		for range 5 {
			p.visit(t, affinity.Session{}, "b", 0) // a program does not wait, and moves no binding
			time.AfterFunc(time.Second, func() { p.Release(p.a, 0) })
			p.visit(t, browser, "a", time.Second)
			<-p.ask(t.Context(), "web", "a")
		}
	})
}

func TestSpillRebindsOnlyIfItLasts(t *testing.T) {
	for seconds, backend := range map[int]string{20: "a", 35: "b"} {
		withBoundVisitor(t, func(t *testing.T, p *pop) {
			p.visit(t, browser, "b", 2*time.Second)
			for range seconds {
				time.Sleep(time.Second)
				p.visit(t, browser, "b", 0)
			}
			p.Release(p.a, 0)
			p.visit(t, browser, backend, 0)
		})
	}
}

func TestCookieWaitsUntilItsDeadline(t *testing.T) {
	withBoundVisitor(t, func(t *testing.T, p *pop) {
		p.visit(t, cookieFor("a"), "b", 5*time.Second)
		p.visit(t, cookieFor("a"), "b", 5*time.Second)
	})
}

func TestWaitersForOneBackendDoNotBlockAnother(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		for range 100 {
			p.askAs(t, cookieFor("a"))
		}
		needsB := p.askAs(t, cookieFor("b"))
		p.Release(p.b, 0)
		want(t, "the request behind the others", needsB, "b")
	})
}

func TestRequestsOfAnIdleBackendLeaveTheOrderAlone(t *testing.T) {
	withBoundVisitor(t, func(t *testing.T, p *pop) {
		p.Wasted("web")
		p.askAs(t, cookieFor("a"))
		newest := p.askAs(t, cookieFor("a"))
		for range 50 {
			p.visit(t, cookieFor("b"), "b", 0)
		}
		p.Release(p.a, 0)
		want(t, "the newest", newest, "a")
	})
}

func TestShortBusyMomentIsForgotten(t *testing.T) {
	withBoundVisitor(t, func(t *testing.T, p *pop) {
		p.visit(t, affinity.Session{}, "b", 0)
		time.Sleep(10 * time.Second) // another POP may have made room
		p.visit(t, browser, "b", 2*time.Second)
	})
}
