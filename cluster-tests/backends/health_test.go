package backends

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestBackendKilled: after a backend is killed, no new client sees a failure.
// All POPs report it as down within three seconds, and name the POP that found
// out. They use it again when it is back.
func TestBackendKilled(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time, needs.Stopwatch)
	a, b := harness.NewStoppableBackend(t), harness.NewStoppableBackend(t)
	m := harness.PlanMesh(t, 3, harness.NoAffinity, harness.LongConnectTimeout, "EDGEPROXY_HEALTH_CHECK=tcp interval=2s")
	m.POPs[0].Seed(t, harness.BackendRow("a", "sa", a.Addr), harness.BackendRow("b", "sa", b.Addr))
	m.POPs[1].SetEnv("EDGEPROXY_REGION", "sa") // so that two POPs check
	m.Start(t)
	for _, p := range m.POPs {
		for _, id := range []string{"a", "b"} {
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckVerdicts(id, true, 2) })
		}
	}
	var died atomic.Int64 // Unix time in ns, 0 while the backend runs
	stop, clients := make(chan struct{}), sync.WaitGroup{}
	defer clients.Wait()
	defer close(stop)
	for _, p := range m.POPs {
		clients.Go(func() {
			ticker := time.NewTicker(20 * time.Millisecond)
			defer ticker.Stop()
			for {
				select {
				case <-stop:
					return
				case <-ticker.C:
				}
				began := time.Now()
				v, err := p.DialBackend("")
				// A client that was connected to the backend when it died is
				// cut off, whatever a POP does.
				if err != nil && (died.Load() == 0 || began.UnixNano() > died.Load()) {
					t.Errorf("a client of %s noticed: %v", p.Node, err)
				}
				if err != nil {
					continue
				}
				v.Close()
			}
		})
	}
	killed := time.Now()
	died.Store(math.MaxInt64) // until it is dead, no failure counts
	a.Stop()
	died.Store(time.Now().UnixNano())
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckState("a", "down") })
	took := time.Since(killed)
	t.Logf("down on all POPs after %s", took)
	if took > harness.TimeLimit(t, 3*time.Second) {
		t.Errorf("down on all POPs after %s, want 3 s at most", took)
	}
	m.POPs[2].WaitFor(t, func() error {
		info, err := m.POPs[2].BackendInfo("a")
		if err != nil || !strings.Contains(info.Why, "connection refused") || !strings.Contains(info.Why, m.POPs[0].Node) {
			return fmt.Errorf("%q does not say who judged and why, %v", info.Why, err)
		}
		return nil
	})
	harness.ExpectOutput(t, m.POPs[2], "explain 200.160.2.3", "down", "connection refused")
	a.Mu.Lock()
	a.Clients = 0
	a.Mu.Unlock()
	a.Restart(t)
	back := time.Now()
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckState("a", "up") })
	t.Logf("up on all POPs after %s", time.Since(back))
	harness.Eventually(t, harness.WaitTimeout, func() error {
		a.Mu.Lock()
		defer a.Mu.Unlock()
		if a.Clients == 0 {
			return fmt.Errorf("no client since it is back")
		}
		return nil
	})
}

// TestServiceCheck: the health check in a row of services, written by sqlite3
// on one POP, applies to the app's backends, and all POPs know its results.
// When the check is switched off, the results are gone and the backend counts
// as up.
func TestServiceCheck(t *testing.T) {
	needs.Declare(t, needs.Time)
	var status atomic.Int64
	status.Store(http.StatusOK)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health" {
			t.Errorf("asked for %s", r.URL)
		}
		w.WriteHeader(int(status.Load()))
	}))
	t.Cleanup(srv.Close)
	m := harness.PlanMesh(t, 2, harness.NoHealthChecks)
	m.POPs[0].Seed(t, harness.BackendRow("web", "sa", netip.MustParseAddrPort(srv.Listener.Addr().String())))
	m.Start(t)
	m.POPs[1].SQL(t, "INSERT INTO services (app, health_check) VALUES ('myapp', 'http path=/health interval=200ms timeout=30s fall=2')")
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckVerdicts("web", true, 1) })
	status.Store(http.StatusServiceUnavailable)
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckState("web", "down") })
	if info, err := m.POPs[1].BackendInfo("web"); err != nil || !strings.Contains(info.Why, "status 503") || !strings.Contains(info.Why, m.POPs[0].Node) {
		t.Errorf("%q, %v; want who judged and why", info.Why, err)
	}
	harness.ExpectOutput(t, m.POPs[1], "service list", "http path=/health interval=200ms timeout=30s fall=2", "0/1")
	harness.WaitForResult(t, "SELECT healthy, checks_down FROM mesh_backends", "0|1", m.POPs...)
	// All backends of the app are down, so the checks are ignored and
	// clients still go there.
	harness.ExpectOutput(t, m.POPs[0], "explain 200.160.2.3", "goes to web", "checks are ignored")
	m.POPs[0].MustRun(t, "service", "set", "myapp", "--health-check", "off")
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckVerdicts("web", true, 0) })
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckState("web", "up") })
}

// TestEjected: without health checks, a POP ejects a backend after three failed
// connects in a row. An operator can end that by "backend enable".
func TestEjected(t *testing.T) {
	needs.Declare(t)
	d := harness.NewStoppableBackend(t)
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("a", "sa", d.Addr), harness.StartBackend(t, "b", "sa").Row()}, harness.NoAffinity, harness.NoHealthChecks)
	d.Stop()
	for range 40 {
		if got := p.BackendFor(t, ""); got != "b" {
			t.Fatalf("went to %s", got)
		}
	}
	info, err := p.BackendInfo("a")
	if err != nil || info.State != "ejected" || !strings.Contains(info.Why, "this POP failed to connect") || !info.EjectedUntil.After(time.Now()) {
		t.Errorf("%+v, %v; want it ejected", info, err)
	}
	if n := p.Metric(t, "edgeproxy_backend_connect_failures_total", `backend="a"`); n != 3 {
		t.Errorf("%g failed connects, want the 3 that it takes", n)
	}
	d.Restart(t)
	if code, out, errs := p.Run(t, "backend", "enable", "a"); code != 0 || !strings.Contains(out, "up") {
		t.Errorf("exit code %d: %s%s", code, out, errs)
	}
	if err := p.CheckState("a", "up"); err != nil {
		t.Error(err)
	}
}

// TestBadHealthCheckSetting: the error for a wrong value names the variable and
// the allowed values.
func TestBadHealthCheckSetting(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.NewPOP(t, "EDGEPROXY_HEALTH_CHECK=icmp").CheckStartFails(t, 2, "EDGEPROXY_HEALTH_CHECK", "icmp", "want off, tcp or http")
	p := harness.NewPOP(t, "EDGEPROXY_HEALTH_CHECK=icmp")
	p.Seed(t)
	if code, out, errs := p.Run(t, "check"); code == 0 || !strings.Contains(out+errs, "icmp is not a type of health check") {
		t.Errorf("check: exit code %d\n%s%s", code, out, errs)
	}
}
