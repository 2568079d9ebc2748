package replication

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestColdStart: all POPs are stopped or killed, and started in random order.
// They have the same rows as before, and accept changes.
func TestColdStart(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, harness.Rounds(3, 5), harness.NoHealthChecks)
	r := harness.NewRand(t)
	for round := range harness.Rounds(2, 4) {
		m.WriteRows(t, fmt.Sprintf("round%d", round))
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
		before := m.POPs[0].SQL(t, harness.TablesQuery)
		if round%2 == 0 {
			harness.StopAll(t, m.POPs...)
		} else {
			for _, p := range m.POPs {
				p.Kill(t)
			}
		}
		order := r.Perm(len(m.POPs))
		t.Logf("starting in the order %v", order)
		for _, i := range order {
			m.POPs[i].Launch(t)
			if r.IntN(2) == 0 { // no POP may have to wait for those that start later
				m.POPs[i].WaitFor(t, m.POPs[i].CheckReady)
			}
		}
		for _, p := range m.POPs {
			p.WaitFor(t, p.CheckReady)
		}
		harness.WaitForMesh(t, m.POPs...)
		harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
		if after := m.POPs[0].SQL(t, harness.TablesQuery); after != before {
			t.Fatalf("the tables were\n%sand are\n%s", before, after)
		}
	}
	m.WriteRows(t, "after")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// TestEmptyDisk: a POP whose disk was replaced gets a new name and has all rows
// when it is ready. Its own changes reach the mesh.
func TestEmptyDisk(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	m.WriteRows(t, "old")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	old := m.POPs[2]
	old.Kill(t)
	m.POPs[0].SQL(t, "UPDATE backends SET weight=7")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs[:2]...)
	p := harness.NewPOP(t, old.Env...)
	p.SetEnv("EDGEPROXY_DB_PATH", p.DB)
	m.POPs[2] = p
	p.Start(t)
	if d := m.POPs[0].DiffTables(p); d != "" {
		t.Errorf("it is ready and lacks something: %s", d)
	}
	if p.Node == old.Node {
		t.Errorf("with an empty disk it is called %s again", p.Node)
	}
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	m.WriteRows(t, "new")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}
