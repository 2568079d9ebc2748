package route

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

type overloadSeconds map[string]time.Duration

func (o overloadSeconds) OverloadedFor(b *mesh.Backend, _ time.Time) time.Duration {
	return o[b.ID] * time.Second
}

func TestBoundClientsLeaveAnOverloadedBackend(t *testing.T) {
	cookie := affinity.Session{ByCookie: true, Waits: true, Token: affinity.CookieToken("web", "web-1")}
	for name, c := range map[string]struct {
		overloads overloadSeconds
		session   affinity.Session
		want      string
		spills    bool
	}{
		"address stays":       {overloads: overloadSeconds{"web-1": 1}, want: "web-1"},
		"address spills":      {overloads: overloadSeconds{"web-1": 2}, want: "web-2", spills: true},
		"address moves":       {overloads: overloadSeconds{"web-1": 30}, want: "web-2"},
		"cookie stays":        {overloads: overloadSeconds{"web-1": 29}, session: cookie, want: "web-1"},
		"cookie moves":        {overloads: overloadSeconds{"web-1": 30}, session: cookie, want: "web-2"},
		"not to the fallback": {overloads: overloadSeconds{"web-1": 30, "web-2": 1}, want: "web-1"},
	} {
		r := routerWith(t, "eu", []string{"fallback=next"}, "web-1", "web-2", "next-1")
		r.WatchOverloads(c.overloads)
		r.Bind(webClient, r.PickUnbound(webClient, Only{Backend: "web-1"}, nil, noon, 1), noon)
		if got := r.PickSession(webClient, c.session, noon, 1); got.Backend.ID != c.want || got.Spilled != c.spills {
			t.Errorf("%s: picked %s, spilled: %t", name, got.Backend.ID, got.Spilled)
		}
	}
}

// The service has backends of its own, a second share and a fallback. All of them are idle.
func TestBoundClientsOfAnOverloadedBackendStayInItsApp(t *testing.T) {
	for _, app := range []string{"blue", "green"} { // the client's address belongs to only one of them
		for want, overloads := range map[string]overloadSeconds{app + "-2": {app + "-1": 30}, app + "-1": {app + "-1": 30, app + "-2": 30}} {
			r := routerWith(t, "eu", []string{"send_to=blue=50,green=50", "fallback=sorry"}, "web-1", "blue-1", "blue-2", "green-1", "green-2", "sorry-1")
			r.WatchOverloads(overloads)
			cookie := affinity.Session{ByCookie: true, Waits: true, Token: affinity.CookieToken("web", app+"-1")}
			if got := r.PickSession(webClient, cookie, noon, 1); got.Backend.ID != want {
				t.Errorf("with the overloads %v, the client of %s-1 gets %s, want %s", overloads, app, got.Backend.ID, want)
			}
		}
	}
}

func TestCookiesStopWaitingForABackendThatStaysFull(t *testing.T) {
	r := newRouter(snapshot("sa", backend("a", "sa", hard(1)), backend("b", "sa", hard(1))))
	q := from("BR")
	q.App = r.PickUnbound(q, Only{Backend: "a"}, nil, noon, 1).Backend.App
	cookie := affinity.Session{ByCookie: true, Waits: true, Token: affinity.CookieToken(q.App, "a")}
	for after := time.Duration(0); after <= occupancy.RebindAfter; after += time.Second {
		if moves := r.PickSession(q, cookie, noon.Add(after), 1).Backend != nil; moves != (after == occupancy.RebindAfter) {
			t.Fatalf("after %s the cookie moves: %t", after, moves)
		}
	}
}
