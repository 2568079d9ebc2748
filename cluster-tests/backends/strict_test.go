package backends

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestStrictLimits: three POPs open 210 connections at the same time to a
// backend with a hard limit of 100. Exactly 100 get through. After they are
// closed any POP can open as many again, also after one of the POPs was killed
// and has restarted.
func TestStrictLimits(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	b := harness.StartBackend(t, "a", "sa")
	a := b.Row()
	a.Hard = 100
	m := harness.PlanMesh(t, 3, harness.NoHealthChecks, "EDGEPROXY_STRICT_LIMITS=on")
	m.POPs[0].Seed(t, a)
	m.Start(t)
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "a") }) // it knows the backend, and the POP that grants rights
		p.WaitForNoConnections(t)
	}

	var open []*harness.ClientConn
	giveBack := func() {
		harness.CloseAll(open)
		for _, p := range m.POPs {
			p.WaitForNoConnections(t)
		}
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { // a client waits a second for a right, which may be too short on a busy machine
		giveBack()
		if n := b.Open(); n != 0 {
			return fmt.Errorf("the backend has %d connections, want none before the next try", n)
		}
		open = harness.OpenBurst(t, 70, m.POPs...)
		n := b.Open()
		if len(open) == 100 && n == 100 {
			return nil
		}
		err := fmt.Errorf("%d of 210 at once got through, and the backend has %d connections, want 100", len(open), n)
		if len(open) > 100 || n > 100 {
			t.Fatal(err)
		}
		return err
	})
	for i, p := range m.POPs {
		if _, refused := p.HoldConnections(t, 1); refused != 1 {
			t.Errorf("POP %d let one through beyond the limit", i)
		}
	}

	giveBack() // so that one POP can get all rights
	last := m.POPs[2]
	harness.Eventually(t, harness.WaitTimeout, func() error { // as above
		got := harness.OpenBurst(t, 100, last)
		if len(got) == 100 {
			return nil
		}
		harness.CloseAll(got)
		return fmt.Errorf("%d of 100 got through at one POP, when the others had none", len(got))
	})

	// The connections of a killed process end with it. Once it has restarted,
	// other POPs can get its rights.
	last.Kill(t)
	last.Start(t)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := b.Open(); n != 0 {
			return fmt.Errorf("the backend has %d connections", n)
		}
		got := harness.OpenBurst(t, 70, m.POPs...)
		if n := b.Open(); n > 100 {
			t.Errorf("%d connections after a POP came back", n)
		}
		harness.CloseAll(got)
		if len(got) != 100 {
			return fmt.Errorf("%d of 210 got through", len(got))
		}
		return nil
	})
}
