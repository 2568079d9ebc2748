package backends

import (
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLimitOfTheMesh: the connections of all POPs count for a backend's limit. Those of a POP that is
// paused or dead stop counting when its lease ends, after 10 s. They count again when it continues.
func TestLimitOfTheMesh(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Time)
	a := harness.StartBackend(t, "a", "sa").Row()
	a.Hard = 6
	m := harness.PlanMesh(t, 2)
	m.POPs[0].Seed(t, a)
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckState("a", "up") })
	// A POP that is silent for 1.5 s keeps its share of the places, so the other one may have to wait for them.
	// In a timed test it must get them at once.
	open := make([]*harness.ClientConn, 6)
	for i := range open {
		harness.Eventually(t, harness.TimeLimit(t, 0), func() (err error) { open[i], err = us.DialBackend(""); return err })
		defer open[i].Close()
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckConnections("a", 6) })
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckState("a", "full") })
	if _, refused := sa.HoldConnections(t, 1); refused != 1 {
		t.Error("a seventh connection was let through")
	}
	open[0].Close()
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckConnections("a", 5) })
	harness.Eventually(t, harness.TimeLimit(t, 0), func() error { return sa.CheckBackend("", "a") })

	stopped := time.Now()
	us.Signal(t, syscall.SIGSTOP)
	sa.WaitFor(t, func() error { return sa.CheckConnections("a", 0) })
	if took := time.Since(stopped); took < 5*time.Second || took > harness.TimeLimit(t, 25*time.Second) {
		t.Errorf("ignored after %s, want the lease of 10 s", took)
	}
	us.Signal(t, syscall.SIGCONT)
	sa.WaitFor(t, func() error { return sa.CheckConnections("a", 5) })
	for _, v := range open[1:] {
		v.CheckAlive(t)
	}
	harness.WaitForMesh(t, m.POPs...)

	us.Kill(t)
	// The counts of a dead POP end with its lease, after 10 s. After a minute it would be forgotten anyway.
	harness.Eventually(t, harness.TimeLimit(t, 20*time.Second), func() error { return sa.CheckConnections("a", 0) })
	if got := sa.BackendFor(t, ""); got != "a" {
		t.Errorf("went to %q after the other POP died", got)
	}
}
