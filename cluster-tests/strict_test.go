package clustertests

import (
	"fmt"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestStrictLimits: three POPs open 210 connections at the same time to a
// backend with a hard limit of 100. Exactly 100 get through. After they are
// closed any POP can open as many again, also after one of the POPs was killed
// and has restarted.
func TestStrictLimits(t *testing.T) {
	t.Parallel()
	b := harness.StartBackend(t, "a", "sa")
	a := b.Row()
	a.Hard = 100
	m := harness.PlanMesh(t, 3, harness.NoHealthChecks, "EDGEPROXY_STRICT_LIMITS=on")
	m.POPs[0].Seed(t, a)
	m.Start(t)
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckBackend("", "a") }) // it knows the backend, and the POP that grants rights
		p.WaitForNoConnections(t)
	}

	var open []*harness.ClientConn
	giveBack := func() {
		for _, v := range open {
			v.Close()
		}
		for _, p := range m.POPs {
			p.WaitForNoConnections(t)
		}
	}
	harness.Eventually(t, 2*harness.ConvergeTimeout, func() error { // a client waits a second for a right, which may be too short on a busy machine
		giveBack()
		if n := b.Open(); n != 0 {
			return fmt.Errorf("the backend has %d connections, want none before the next try", n)
		}
		open = openBurst(t, 70, m.POPs...)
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
	harness.Eventually(t, 2*harness.ConvergeTimeout, func() error { // as above
		got := openBurst(t, 100, last)
		if len(got) == 100 {
			return nil
		}
		for _, v := range got {
			v.Close()
		}
		return fmt.Errorf("%d of 100 got through at one POP, when the others had none", len(got))
	})

	// The connections of a killed process end with it. Once it has restarted,
	// other POPs can get its rights.
	last.Kill(t)
	last.Start(t)
	harness.Eventually(t, 2*harness.ConvergeTimeout, func() error {
		if n := b.Open(); n != 0 {
			return fmt.Errorf("the backend has %d connections", n)
		}
		got := openBurst(t, 70, m.POPs...)
		if n := b.Open(); n > 100 {
			t.Errorf("%d connections after a POP came back", n)
		}
		for _, v := range got {
			v.Close()
		}
		if len(got) != 100 {
			return fmt.Errorf("%d of 210 got through", len(got))
		}
		return nil
	})
}

// openBurst opens n connections at each of the POPs, all at the same time. It
// returns those that got through, which stay open.
func openBurst(t *testing.T, n int, pops ...*harness.POP) (open []*harness.ClientConn) {
	t.Helper()
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, p := range pops {
		all.Go(func() {
			got, _ := p.HoldConnections(t, n)
			mu.Lock()
			defer mu.Unlock()
			open = append(open, got...)
		})
	}
	all.Wait()
	return open
}
