package replication

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestFanoutLimit: eight POPs form one mesh, although each has streams with only a few of the
// others. A row that is written on one POP reaches all, and each POP knows the connections
// of all. When POPs die, the others take their places. The first mesh, the only one with
// -short, also has strict limits, which hold for all POPs together.
func TestFanoutLimit(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	for _, limit := range []int{2, 3}[:harness.Rounds(1, 2)] {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			needs.Declare(t)
			testFanoutLimit(t, limit)
		})
	}
}

func testFanoutLimit(t *testing.T, limit int) {
	b := harness.StartBackend(t, "a", "sa")
	a := b.Row()
	a.Hard = 60
	strict := limit == 2 // strict limits need additional streams
	env := []string{fmt.Sprintf("%s=%d", harness.FanoutLimit, limit), harness.NoHealthChecks, harness.LongConnectTimeout}
	if strict {
		env = append(env, "EDGEPROXY_STRICT_LIMITS=on")
	}
	m := harness.PlanMesh(t, 8, env...)
	m.POPs[0].Seed(t, a)
	m.POPs[0].Start(t)
	harness.StartAll(t, m.POPs[1:]...)
	for _, p := range m.POPs {
		waitForMember(t, p.Node, "alive", m.POPs...)
	}

	for i, p := range m.POPs { // not healthy, because clients would try them and nothing listens there
		p.SQL(t, fmt.Sprintf("INSERT INTO backends VALUES ('b%d', 'other', 'sa', '127.0.0.1', %d, 0, 1, 10, 20, 0)", i, 20000+i))
	}
	t.Logf("a row of each POP is on all after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...))
	harness.WaitForResult(t, "SELECT count(*) FROM backends", "9", m.POPs...)

	// Every POP counts the connections of all others, although it has few streams.
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", "a") })
		p.WaitForNoConnections(t)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { // the backend sees the ends later than the POPs
		if n := b.Open(); n > 0 {
			return fmt.Errorf("the backend still has %d connections", n)
		}
		return nil
	})
	each := 7
	if strict {
		each = 10
	}
	open := harness.OpenBurst(t, each, m.POPs...)
	// A client waits only a second for a place, so on a busy machine clients try again.
	for try := 0; !needs.IsTimed(t) && len(open) < 30 && try < 20; try++ {
		open = append(open, harness.OpenBurst(t, 2, m.POPs...)...)
	}
	n := int(b.Open())
	if n != len(open) || n > 60 || n < 30 {
		t.Errorf("%d of %d at once got through, and the backend has %d; its limit is 60", len(open), 8*each, n)
	}
	harness.WaitForResult(t, "SELECT connections FROM mesh_backends WHERE id='a'", fmt.Sprint(n), m.POPs...)
	harness.CloseAll(open)

	// POPs that die do not split the mesh.
	m.POPs[2].Kill(t)
	m.POPs[5].Kill(t)
	rest := append(append(append([]*harness.POP{}, m.POPs[:2]...), m.POPs[3:5]...), m.POPs[6:]...)
	for i, p := range rest {
		p.SQL(t, fmt.Sprintf("UPDATE backends SET weight=%d WHERE id='b%d'", 2+i, i))
	}
	t.Logf("six of eight: equal after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, rest...))
	harness.StartAll(t, m.POPs[2], m.POPs[5])
	t.Logf("eight again: equal after %s", harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...))

	if !strict { // streams that replaced a dead neighbour, or carried a question, close when they are idle
		harness.Eventually(t, 3*harness.WaitTimeout, func() error { return checkNoFullMesh(t, m.POPs) })
	}
}

// checkNoFullMesh returns an error if each POP has a stream with each other one.
func checkNoFullMesh(t *testing.T, pops []*harness.POP) error {
	ends := 0
	for _, p := range pops {
		for _, s := range p.Status(t).Peers {
			if s.Connected {
				ends++
			}
		}
	}
	if ends >= len(pops)*(len(pops)-1) {
		return fmt.Errorf("%d ends of streams: a full mesh", ends)
	}
	return nil
}
