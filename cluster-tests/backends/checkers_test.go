package backends

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestCheckerDies: when a POP dies, another one takes over its health checks
// within 15 s, which is three intervals.
func TestCheckerDies(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Time)
	b := harness.StartBackend(t, "b", "sa")
	m := harness.PlanMesh(t, 3)
	m.POPs[0].Seed(t, b.Row())
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_REGION", "sa")
	}
	m.Start(t)
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckVerdicts("b", true, 2) })
	info, err := m.POPs[0].BackendInfo("b")
	if err != nil {
		t.Fatal(err)
	}
	var rest []*harness.POP
	for _, p := range m.POPs {
		if p.Node == info.Checks[0].POP {
			p.Kill(t)
			continue
		}
		rest = append(rest, p)
	}
	died := time.Now()
	for _, p := range rest {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			info, err := p.BackendInfo("b")
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(info.Checks, func(v api.Verdict) bool { return v.POP == rest[0].Node }) ||
				!slices.ContainsFunc(info.Checks, func(v api.Verdict) bool { return v.POP == rest[1].Node }) {
				return fmt.Errorf("checked by %+v", info.Checks)
			}
			return nil
		})
	}
	if took := time.Since(died); took > harness.TimeLimit(t, 15*time.Second) {
		t.Errorf("replaced after %s, want three intervals at most", took)
	} else {
		t.Logf("replaced after %s", took)
	}
}

// TestChecksAreShared: with 200 backends and 5 POPs in one region, two POPs
// check each backend, not five.
func TestChecksAreShared(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Time)
	const interval = time.Second
	backends := harness.Rounds(40, 200)
	var rows []harness.Row
	for i := range backends {
		rows = append(rows, harness.BackendRow(fmt.Sprintf("b%03d", i), "sa", harness.StartHandler(t, func(*net.TCPConn) {})))
	}
	m := harness.PlanMesh(t, 5, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s", "EDGEPROXY_LOG_LEVEL=info")
	m.POPs[0].Seed(t, rows...)
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_REGION", "sa")
	}
	m.Start(t)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		for _, r := range rows {
			if err := m.POPs[4].CheckVerdicts(r.ID, true, 2); err != nil {
				return err
			}
		}
		return nil
	})
	const intervals = 10
	checks := func() (n float64) { // the servers do not see them: on Linux, a check ends before its connection is accepted
		for _, p := range m.POPs {
			n += p.Metric(t, "edgeproxy_health_checks_total", `result="ok"`)
		}
		return n
	}
	began, before := time.Now(), checks()
	<-time.After(intervals * interval) // the test measures checks per time
	perInterval := (checks() - before) / float64(backends) * float64(interval) / float64(time.Since(began))
	t.Logf("%.2f checks of a backend per interval", perInterval)
	if perInterval > 2.4 || perInterval == 0 || perInterval < 1 && needs.IsTimed(t) {
		t.Errorf("%.2f checks of a backend per interval, want about 2, at most 2.4", perInterval)
	}
	harness.WaitForResult(t, "SELECT count(*) FROM backend_health WHERE up", fmt.Sprint(2*backends), m.POPs[0])
}
