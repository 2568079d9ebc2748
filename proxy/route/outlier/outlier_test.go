package outlier_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

var start = time.Unix(1_800_000_000, 0)

const client = "203.0.113.7"

// pop is a router in the region eu with its tracker. The test stands in for the proxy and the prober.
type pop struct {
	*outlier.Tracker
	router *route.Router
	now    time.Time
}

func backend(id, app string, region geo.Region) mesh.Backend {
	return mesh.Backend{ID: id, App: app, Region: region, Healthy: true, Weight: 1, SoftLimit: 100, Addr: netip.MustParseAddrPort("192.0.2.1:80")}
}

// newPOP has the near backend a and the far backend b of the app web, unless change says otherwise.
func newPOP(change func(*mesh.Snapshot)) *pop {
	snap := &mesh.Snapshot{Self: mesh.POP{Node: "eu-1", Region: "eu"}, Backends: mesh.NewBackends(backend("a", "web", "eu"), backend("b", "web", "us"))}
	if change != nil {
		change(snap)
	}
	router := route.NewRouter(affinity.NewAddresses(time.Hour, 0))
	router.Update(snap, start)
	return &pop{outlier.NewTracker(router), router, start}
}

func (p *pop) backend(id string) *mesh.Backend {
	b, _ := p.router.Snapshot().Backend(id)
	return b
}

func (p *pop) started() *outlier.Comparison {
	select {
	case c := <-p.Comparisons():
		return c
	default:
		return nil
	}
}

func (p *pop) doubt(id, from string) *outlier.Comparison {
	p.Doubt(p.backend(id), p.router.Slots.Get(id), outlier.Cause{Client: netip.MustParseAddr(from)}, p.now)
	return p.started()
}

func (p *pop) eject(id string) *outlier.Ejection {
	c := p.doubt(id, client)
	c.Fail(false)
	return p.Eject(c, outlier.Reason{Outcome: outcome.ServerError, Status: 500}, p.Witness(c.Backend, p.now, 0), p.now)
}

var query = route.Query{App: "web", Client: netip.MustParseAddr(client)}

// pick returns the backend of the next client, which keeps its slot, or "".
func (p *pop) pick() string {
	c := p.router.Pick(query, nil, p.now, 0)
	if c.Backend == nil {
		return ""
	}
	p.router.Bind(query, c, p.now)
	return c.Backend.ID
}

func hasEnded(e *outlier.Ejection) bool {
	select {
	case <-e.Ended():
		return true
	default:
		return false
	}
}

func TestComparisonsAreRateLimited(t *testing.T) {
	p := newPOP(nil)
	for _, step := range []struct {
		at     time.Duration
		from   string
		starts bool
	}{
		{0, "2001:db8::1", true},
		{900 * time.Millisecond, client, false},
		{time.Second, "2001:db8::2", false}, // the same network
		{time.Second, client, true},
		{9 * time.Second, "2001:db8::1", false}, // although another client came between
		{10 * time.Second, "2001:db8::1", true},
	} {
		p.now = start.Add(step.at)
		p.Tick(p.now)
		c := p.doubt("a", step.from)
		if (c != nil) != step.starts {
			t.Fatalf("%+v: the comparison is %v", step, c)
		}
		if c != nil {
			if p.doubt("a", "198.51.100.9") != nil {
				t.Fatalf("%+v: two comparisons run at once", step)
			}
			p.Dismiss(c, 0, p.now)
		}
	}
}

func TestWhichBackendsAreNeverCompared(t *testing.T) {
	for name, change := range map[string]func(*mesh.Snapshot){
		"the other is drained": func(s *mesh.Snapshot) {
			meshtest.EditBackends(&s.Backends, func(all []mesh.Backend) { all[1].Draining = true })
		},
		"with --checks": func(s *mesh.Snapshot) {
			meshtest.EditBackends(&s.Backends, func(all []mesh.Backend) { all[0].Checks = mesh.ChecksPrimary })
		},
		"the other is a fallback": func(s *mesh.Snapshot) {
			meshtest.EditBackends(&s.Backends, func(all []mesh.Backend) {
				all[1].App, s.Services = "sorry", []mesh.Service{{App: "web", Fallback: "sorry"}}
			})
		},
	} {
		if newPOP(change).doubt("a", client) != nil {
			t.Errorf("%s: a comparison starts", name)
		}
	}
	p := newPOP(nil)
	if p.SetEnabled(false); p.doubt("a", client) != nil {
		t.Error("a comparison starts although ejection is off")
	}
}

func TestServedVisitorsOutweighChecks(t *testing.T) {
	for _, c := range []struct{ mayBeLoad, isHomePage, stands bool }{{true, false, false}, {false, true, false}, {false, false, true}} {
		p := newPOP(nil)
		comparison := p.doubt("a", client)
		if _, holds := p.Hold(comparison.Slot); holds {
			t.Fatal("requests wait before a check has failed")
		}
		comparison.Fail(c.mayBeLoad)
		p.Served(comparison.Slot, c.isHomePage)
		_, holds := p.Hold(comparison.Slot)
		if ejected := p.Eject(comparison, outlier.Reason{}, p.backend("b"), p.now) != nil; holds != c.stands || ejected != c.stands {
			t.Errorf("%+v: requests wait: %v; ejected: %v", c, holds, ejected)
		}
	}
}

func TestAtMostHalfOfAnAppIsEjected(t *testing.T) {
	p := newPOP(func(s *mesh.Snapshot) { meshtest.AddBackends(&s.Backends, backend("c", "web", "us")) })
	second := p.doubt("b", client)
	second.Fail(false)
	if p.eject("a") == nil || p.Eject(second, outlier.Reason{}, p.backend("c"), p.now) != nil {
		t.Errorf("the ejections are %v, want only the first", p.Ejections())
	}
	if p.now = p.now.Add(time.Minute); p.doubt("b", client) != nil {
		t.Error("a comparison starts that holds visitors and cannot eject")
	}
}

func TestOutlierIsNoLastResortWhileItsWitnessIsOnlyFull(t *testing.T) {
	p := newPOP(func(s *mesh.Snapshot) {
		meshtest.EditBackends(&s.Backends, func(all []mesh.Backend) { all[1].HardLimit = 1 })
	})
	p.pick() // binds the client to a
	p.eject("a")
	if first, second := p.pick(), p.pick(); first != "b" || second != "" {
		t.Errorf("the clients get %q and %q, want b and a wait", first, second)
	}
	if w := p.Witness(p.backend("a"), p.now, 0); w != nil {
		t.Errorf("%s is a witness although it is full", w.ID)
	}
	if c := p.router.PickUnbound(query, route.Only{Region: "eu"}, nil, p.now, 0); c.Backend == nil {
		t.Error("a replay to its region does not reach the outlier")
	}
}

func TestOutlierComesBeforeTheFallback(t *testing.T) {
	p := newPOP(func(s *mesh.Snapshot) {
		meshtest.AddBackends(&s.Backends, backend("c", "sorry", "eu"))
		s.Services = []mesh.Service{{App: "web", Fallback: "sorry"}}
	})
	p.eject("a")
	p.router.Judge([]route.HealthStatus{{Backend: "b", Down: true}}, p.now)
	if got := p.pick(); got != "a" {
		t.Errorf("the client gets %q, want a", got)
	}
}

func TestWhatEndsAnEjection(t *testing.T) {
	for name, end := range map[string]func(*pop){
		"backend enable":      func(p *pop) { p.router.Readmit("a") },
		"the setting":         func(p *pop) { p.SetEnabled(false) },
		"the witness is down": func(p *pop) { p.router.Judge([]route.HealthStatus{{Backend: "b", Down: true}}, p.now) },
		"the backend is gone": func(p *pop) {
			p.router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(backend("b", "web", "us"))}, p.now)
		},
	} {
		p := newPOP(nil)
		e := p.eject("a")
		if p.Tick(p.now); hasEnded(e) {
			t.Fatal("it ends without a cause")
		}
		end(p)
		if p.Tick(p.now); !hasEnded(e) || len(p.Ejections()) > 0 || p.router.Slots.Get("a").IsOutlier() {
			t.Errorf("%s: it goes on", name)
		}
	}
}

func TestOutlierReturnsWithASlowStart(t *testing.T) {
	p := newPOP(func(s *mesh.Snapshot) {
		meshtest.EditBackends(&s.Backends, func(all []mesh.Backend) { all[1].Region = "eu" })
	})
	p.Readmit(p.eject("a"), p.now)
	for range 100 {
		p.router.PickUnbound(query, route.Only{}, nil, p.now, 0)
	}
	if n := p.router.Slots.Get("a").Connections(); n < 5 || n > 15 {
		t.Errorf("it gets %d of 100 clients, want about a tenth", n)
	}
}

func TestNoteMakesOnlyPeersThatUseTheBackendCompare(t *testing.T) {
	for usedAgo, compares := range map[time.Duration]bool{time.Minute: true, 2 * time.Hour: false} {
		sender, peer := newPOP(nil), newPOP(nil)
		peer.now = start.Add(-usedAgo)
		peer.pick()
		sender.eject("a")
		report := sender.router.Whole(new(route.Reporter), start)
		report.POP, report.Incarnation, report.Seq = "us-1", 1, 1
		peer.router.Learn(report, start)
		peer.Tick(start)
		if c := peer.started(); (c != nil) != compares || len(peer.Ejections()) > 0 {
			t.Errorf("used %v ago: the comparison is %v, and the ejections are %v", usedAgo, c, peer.Ejections())
		}
	}
}

func TestClientThatFailsItsVisitsLeavesOneForOthers(t *testing.T) {
	p := newPOP(nil)
	p.Restore(p.backend("a"), outlier.Reason{}, "b", start, start) // so the tracker knows no failed client
	for _, step := range []struct {
		periods time.Duration
		from    string
		visits  bool
	}{
		{0, "2001:db8::1", false},
		{1, "2001:db8::1", true},
		{1, "2001:db8::2", false}, // the same network
		{1, client, false},
		{2, "2001:db8::1", true},
		{2, "2001:db8::1", false},
		{2, client, true},
		{2, "198.51.100.9", false},
	} {
		if e := p.TakeVisit("web", netip.MustParseAddr(step.from), false, start.Add(step.periods*outlier.VisitEvery)); (e != nil) != step.visits {
			t.Errorf("%+v: the visit goes to %v", step, e)
		}
	}
}

func TestNotesWithoutOutliersCostNoMemory(t *testing.T) {
	sender, peer := newPOP(nil), newPOP(nil)
	sender.pick()
	alone := testing.AllocsPerRun(10, func() { peer.Tick(start) })
	report := sender.router.Whole(new(route.Reporter), start)
	report.POP, report.Incarnation, report.Seq = "us-1", 1, 1
	peer.router.Learn(report, start)
	if n := testing.AllocsPerRun(10, func() { peer.Tick(start) }); n > alone {
		t.Errorf("a tick allocates %v times, and %v times without a peer", n, alone)
	}
}
