package monitor_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// pop is a POP with its own network in memory, in which every address accepts connections except
// those in refused.
type pop struct {
	self    mesh.POP
	router  *route.Router
	monitor *monitor.Monitor

	mu      sync.Mutex
	refused map[string]bool
	dials   map[string]int
	watched map[string]api.HealthState // as the event feed has it
}

func (p *pop) Reaches(netip.Addr) bool { return true }

func (p *pop) DialContext(_ context.Context, _, addr string) (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dials[addr]++
	if p.refused[addr] {
		return nil, errors.New("refused")
	}
	a, b := testkit.Pipe()
	b.Close()
	return a, nil
}

func (p *pop) UpdateHealth(states []api.HealthState, _ time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range states {
		p.watched[s.ID] = s
	}
}

func (p *pop) setRefused(addr string, refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused[addr] = refused
}

func (p *pop) checks(addr string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dials[addr]
}

// state returns what the POP's router and watchers know of a backend, and the verdicts.
func (p *pop) state(id string) string {
	p.mu.Lock()
	watched := p.watched[id]
	p.mu.Unlock()
	state := "up"
	if slices.Contains(p.router.Down(), id) {
		state = "down"
	}
	if watched.Down != (state == "down") {
		state += ", but not for watchers"
	}
	for _, v := range p.monitor.Verdicts(id) {
		state += strings.TrimSuffix(fmt.Sprintf("; %s: %s", v.POP, v.Why), ": ")
	}
	return state
}

const (
	addrUS    = "10.0.0.1:80" // of the backend us-web, in the region of the POP us
	addrLocal = "10.0.0.2:80" // of the backend local, which only the POP us reaches
)

// startPOPs runs the POPs us and eu in virtual time. They send each other a report every second
// until cut is called.
func startPOPs(t *testing.T, do func(us, eu *pop, cut func())) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		reporting, cut := context.WithCancel(ctx)
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		pops := map[string]*pop{}
		for i, name := range []string{"us", "eu"} {
			p := &pop{
				self: mesh.POP{Node: name, Region: geo.Region(name)}, router: route.NewRouter(affinity.NewAddresses(0, 0)),
				refused: map[string]bool{}, dials: map[string]int{}, watched: map[string]api.HealthState{},
			}
			local := mesh.Backend{ID: "local", Region: "us", Addr: netip.MustParseAddrPort(addrLocal), Healthy: true, At: "us"}
			if name != "us" {
				local.Through = "us"
			}
			web := mesh.Backend{ID: "us-web", Region: "us", Addr: netip.MustParseAddrPort(addrUS), Healthy: true}
			p.router.Update(&mesh.Snapshot{Self: p.self, Backends: mesh.NewBackends(local, web)}, time.Now())
			p.monitor = monitor.New(monitor.Config{Self: p.self, Incarnation: uint64(i + 1), DefaultCheck: mesh.DefaultCheck}, p.router, p, p, zerolog.Nop())
			p.monitor.UseNames(p, func([]string) {})
			pops[name] = p
			running.Go(func() { p.monitor.Run(ctx) })
		}
		us, eu := pops["us"], pops["eu"]
		us.monitor.SetMembers([]mesh.POP{eu.self})
		eu.monitor.SetMembers([]mesh.POP{us.self})
		running.Go(func() {
			for seq := uint64(1); reporting.Err() == nil; seq++ {
				report(us, eu, 1, seq)
				report(eu, us, 2, seq)
				time.Sleep(time.Second)
			}
		})
		do(us, eu, cut)
	})
}

// report sends a load report from one POP to another. The first one is complete.
func report(from, to *pop, incarnation, seq uint64) {
	l := gossip.Load{Life: incarnation, Seq: seq, Whole: seq == 1}
	if l.Whole {
		from.monitor.AddAll(&l, time.Now())
	} else {
		from.monitor.AddChanges(&l, time.Now())
	}
	to.monitor.MergeRemote(from.self.Node, l, time.Now())
}

func expect(t *testing.T, p *pop, id, want string) {
	t.Helper()
	if got := p.state(id); got != want {
		t.Errorf("%s at %s: %s; want %s", id, p.self.Node, got, want)
	}
}

// TestShareResults: a POP knows the state of backends that only another POP checks, and checks them
// itself when that POP does not answer any more.
func TestShareResults(t *testing.T) {
	startPOPs(t, func(us, eu *pop, cut func()) {
		time.Sleep(20 * time.Second)
		expect(t, eu, "us-web", "up; us")
		us.setRefused(addrUS, true)
		time.Sleep(20 * time.Second)
		expect(t, us, "us-web", "down; us: refused")
		expect(t, eu, "us-web", "down; us: refused")
		us.setRefused(addrUS, false)
		time.Sleep(20 * time.Second)
		expect(t, eu, "us-web", "up; us")
		before := eu.checks(addrUS)
		cut()
		time.Sleep(time.Minute)
		if after := eu.checks(addrUS); after < before+5 {
			t.Errorf("%d checks by eu while us answered, %d after a minute without it", before, after)
		}
		expect(t, eu, "us-web", "up; eu")
	})
}

func TestDirectoryDoesNotGetTheDefaultCheckOfApps(t *testing.T) {
	startPOPs(t, func(us, _ *pop, _ func()) {
		snap, check := *us.router.Snapshot(), mesh.DefaultCheck
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Files, check.Port = "/srv/static", 8081 })
		us.router.Update(&snap, time.Now())
		us.setRefused("10.0.0.1:8081", true)
		us.setRefused("10.0.0.2:8081", true)
		us.monitor.SetDefaultCheck(check)
		time.Sleep(30 * time.Second)
		expect(t, us, "us-web", "down; us: refused")
		expect(t, us, "local", "up; us")
	})
}

// TestBackendOfOnePOP: a backend that only one POP reaches is down for the others when that POP does
// not answer or stops. For the POP itself it stays up if the others have gone.
func TestBackendOfOnePOP(t *testing.T) {
	startPOPs(t, func(us, eu *pop, cut func()) {
		time.Sleep(20 * time.Second)
		expect(t, eu, "local", "up; us")
		cut()
		time.Sleep(20 * time.Second)
		expect(t, eu, "local", "down; eu: POP us does not answer, and no other POP reaches this backend")
		expect(t, us, "local", "up; us")
		if n := eu.checks(addrLocal); n > 0 {
			t.Errorf("%d checks by a POP that does not reach it", n)
		}
	})
	startPOPs(t, func(us, eu *pop, _ func()) {
		time.Sleep(20 * time.Second)
		us.monitor.SetStopping()
		time.Sleep(5 * time.Second)
		expect(t, eu, "local", "down; us: POP us is stopping, and no other POP reaches this backend")
		expect(t, eu, "us-web", "up; us")
	})
}

func TestLivePOPWithoutReportsIsUnheard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pop{router: route.NewRouter(affinity.NewAddresses(0, 0))}
		m := monitor.New(monitor.Config{}, p.router, p, p, zerolog.Nop())
		for i, step := range []struct{ alive, reports, want string }{
			{"a b", "a", ""}, // both are new
			{"a b", "a", "b"},
			{"a b", "b", "a"},
			{"b", "b", ""},
			{"a b", "b", ""}, // a has just returned
		} {
			time.Sleep(time.Minute)
			var alive []mesh.POP
			for name := range strings.FieldsSeq(step.alive) {
				alive = append(alive, mesh.POP{Node: name})
			}
			m.SetMembers(alive)
			m.MergeRemote(step.reports, gossip.Load{Life: 1, Seq: uint64(i + 1), Whole: true}, time.Now())
			if got := m.Unheard(time.Now().Add(-time.Second)); strings.Join(got, " ") != step.want {
				t.Errorf("%+v: got %q", step, got)
			}
		}
	})
}
