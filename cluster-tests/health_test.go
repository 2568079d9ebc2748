package clustertests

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
)

// TestBackendKilled: after a backend is killed, no new client sees a failure.
// All POPs report it as down within three seconds, and name the POP that found
// out. They use it again when it is back.
func TestBackendKilled(t *testing.T) {
	t.Parallel()
	a, b := harness.NewStoppableBackend(t), harness.NewStoppableBackend(t)
	m := harness.PlanMesh(t, 3, "EDGEPROXY_HEALTH_CHECK=tcp interval=2s")
	m.POPs[0].Seed(t, harness.BackendRow("a", "sa", a.Addr), harness.BackendRow("b", "sa", b.Addr))
	m.POPs[1].SetEnv("EDGEPROXY_REGION", "sa") // so that two POPs check
	m.Start(t)
	for _, p := range m.POPs {
		for _, id := range []string{"a", "b"} {
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckVerdicts(id, true, 2) })
		}
	}
	var failed, died atomic.Int64 // died: Unix time in ns, 0 while the backend runs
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
					failed.Add(1)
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
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckState("a", "down") })
	}
	took := time.Since(killed)
	t.Logf("down on all POPs after %s", took)
	if took > 3*time.Second && (harness.IsThorough() || !harness.RaceDetector) {
		t.Errorf("down on all POPs after %s, want 3 s at most", took)
	}
	info, err := m.POPs[2].BackendInfo("a")
	if err != nil || !strings.Contains(info.Why, "connection refused") || !strings.Contains(info.Why, m.POPs[0].Node) {
		t.Errorf("%q does not say who judged and why, %v", info.Why, err)
	}
	_, out, _ := m.POPs[2].Run(t, "explain", "200.160.2.3")
	if !strings.Contains(out, "down") || !strings.Contains(out, "connection refused") {
		t.Errorf("explain says\n%s", out)
	}
	a.Restart(t)
	back := time.Now()
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckState("a", "up") })
	}
	t.Logf("up on all POPs after %s", time.Since(back))
	harness.Eventually(t, harness.ConvergeTimeout, func() error {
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
	t.Parallel()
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
	if err := m.POPs[1].Write("INSERT INTO services (app, health_check) VALUES ('myapp', 'http path=/health interval=200ms fall=2')"); err != nil {
		t.Fatal(err)
	}
	everyPOP := func(check func(*harness.POP) error) {
		t.Helper()
		for _, p := range m.POPs {
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return check(p) })
		}
	}
	everyPOP(func(p *harness.POP) error { return p.CheckVerdicts("web", true, 1) })
	status.Store(http.StatusServiceUnavailable)
	everyPOP(func(p *harness.POP) error { return p.CheckState("web", "down") })
	if info, err := m.POPs[1].BackendInfo("web"); err != nil || !strings.Contains(info.Why, "status 503") || !strings.Contains(info.Why, m.POPs[0].Node) {
		t.Errorf("%q, %v; want who judged and why", info.Why, err)
	}
	if _, out, _ := m.POPs[1].Run(t, "service", "list"); !strings.Contains(out, "http path=/health interval=200ms fall=2") || !strings.Contains(out, "0/1") {
		t.Errorf("service list says\n%s", out)
	}
	everyPOP(func(p *harness.POP) error {
		n, err := p.Query("SELECT healthy, checks_down FROM mesh_backends")
		if err == nil && strings.TrimSpace(n) != "0|1" {
			err = fmt.Errorf("mesh_backends says %s", n)
		}
		return err
	})
	// All backends of the app are down, so the checks are ignored and
	// clients still go there.
	if _, out, _ := m.POPs[0].Run(t, "explain", "200.160.2.3"); !strings.Contains(out, "goes to web") || !strings.Contains(out, "checks are ignored") {
		t.Errorf("explain says\n%s", out)
	}
	if code, _, errs := m.POPs[0].Run(t, "service", "set", "myapp", "--health-check", "off"); code != 0 {
		t.Fatalf("exit code %d: %s", code, errs)
	}
	everyPOP(func(p *harness.POP) error { return p.CheckVerdicts("web", true, 0) })
	everyPOP(func(p *harness.POP) error { return p.CheckState("web", "up") })
}

// TestEjected: without health checks, a POP ejects a backend after three failed
// connects in a row. An operator can end that by "backend enable".
func TestEjected(t *testing.T) {
	t.Parallel()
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
	t.Parallel()
	harness.NewPOP(t, "EDGEPROXY_HEALTH_CHECK=icmp").CheckStartFails(t, 2, "EDGEPROXY_HEALTH_CHECK", "icmp", "want off, tcp or http")
	p := harness.NewPOP(t, "EDGEPROXY_HEALTH_CHECK=icmp")
	p.Seed(t)
	if code, out, errs := p.Run(t, "check"); code == 0 || !strings.Contains(out+errs, "icmp is not a type of health check") {
		t.Errorf("check: exit code %d\n%s%s", code, out, errs)
	}
}
