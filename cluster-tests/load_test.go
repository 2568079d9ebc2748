package clustertests

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestLimitOfTheMesh: the connections of all POPs count for a backend's limit
// and for the choice of a backend. Those of a POP that has died stop counting.
func TestLimitOfTheMesh(t *testing.T) {
	t.Parallel()
	a, b := harness.StartBackend(t, "a", "sa").Row(), harness.StartBackend(t, "b", "sa").Row()
	a.Hard, b.Hard = 6, 0
	m := harness.PlanMesh(t, 2)
	m.POPs[0].Seed(t, a, b)
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	harness.Eventually(t, harness.ConvergeTimeout, func() error {
		if n := len(us.Backends(t)); n != 2 {
			return fmt.Errorf("%d backends", n)
		}
		return nil
	})
	sa.SQL(t, "UPDATE backends SET healthy=0 WHERE id='b'")
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckState("b", "unhealthy") })
	}
	open, refused := us.HoldConnections(t, 6)
	if len(open) != 6 || refused != 0 {
		t.Fatalf("%d connections, %d refused", len(open), refused)
	}
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return sa.CheckConnections("a", 6) })
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return sa.CheckState("a", "full") })
	if _, refused := sa.HoldConnections(t, 1); refused != 1 {
		t.Error("a seventh connection was let through")
	}
	open[0].Close()
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return sa.CheckConnections("a", 5) })
	if got := sa.BackendFor(t, ""); got != "a" {
		t.Errorf("went to %q, with one place free", got)
	}
	us.Kill(t)
	// The counts of a dead POP end with its lease, after 10 s.
	harness.Eventually(t, 2*harness.ConvergeTimeout, func() error { return sa.CheckConnections("a", 0) })
	if got := sa.BackendFor(t, ""); got != "a" {
		t.Errorf("went to %q after the other POP died", got)
	}
}

// TestPausedPOP: if a POP's process is paused, the other POPs ignore its
// connection counts when its lease ends, after 10 s. They use them again when
// it continues.
func TestPausedPOP(t *testing.T) {
	t.Parallel()
	b := harness.StartBackend(t, "b", "sa")
	m := harness.PlanMesh(t, 2)
	m.POPs[0].Seed(t, b.Row())
	m.Start(t)
	sa, us := m.POPs[0], m.POPs[1]
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return us.CheckState("b", "up") })
	open, _ := us.HoldConnections(t, 20)
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return sa.CheckConnections("b", 20) })
	us.Signal(t, syscall.SIGSTOP)
	stopped := time.Now()
	harness.Eventually(t, 3*harness.ConvergeTimeout, func() error { return sa.CheckConnections("b", 0) })
	if took := time.Since(stopped); took < 5*time.Second || took > 25*time.Second {
		t.Errorf("ignored after %s, want the lease of 10 s", took)
	}
	us.Signal(t, syscall.SIGCONT)
	harness.Eventually(t, 3*harness.ConvergeTimeout, func() error { return sa.CheckConnections("b", 20) })
	for _, v := range open {
		v.CheckAlive(t)
	}
	harness.WaitForMesh(t, m.POPs...)
}
