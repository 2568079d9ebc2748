package replication

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const ephemeral = "EDGEPROXY_EPHEMERAL=on"

// addSuccessor starts an ephemeral POP that joins old, and kills old the moment that it is ready.
func addSuccessor(t *testing.T, m *harness.Mesh, old *harness.POP, program string) *harness.POP {
	next := m.Add(t, ephemeral, "EDGEPROXY_JOIN="+old.Setting("EDGEPROXY_GOSSIP_ADDR"))
	next.Program = program
	next.Start(t)
	old.Kill(t)
	return next
}

// TestSuccessorMissesThePOPWithTheDisk: a POP that has never met the dead one warns of it, and confirms no change.
// It also has all that only its predecessor had.
func TestSuccessorMissesThePOPWithTheDisk(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, team := harness.PlanMesh(t, 1, harness.NoHealthChecks), harness.ServeReceiver(t, harness.Listen(t))
	base, old := m.POPs[0], m.Add(t, ephemeral, harness.NoHealthChecks)
	harness.StartAll(t, base, old)
	m.AddRows(t, base, "web-1")
	base.MustRun(t, "alert", "add", "team", team.URL, "--after", "1h")
	harness.WaitForResult(t, "SELECT count(*) FROM alert_urls", "2", old)
	base.Kill(t)
	waitForMember(t, base.Node, "failed", old)

	next := addSuccessor(t, m, old, harness.Binary)
	next.MustRun(t, "alert", "test", "team")
	harness.WaitForWarning(t, next, true, base.Node, "does not answer")
	harness.ExpectExit(t, next, "backend drain web-1 --wait 1s", 1, base.Node+" (no answer)")
	harness.ExpectExit(t, next, "client deny 192.0.2.7 --wait 1s", 1, base.Node+": it does not answer")
}

// TestSuccessorOfAnotherVersionHasTheRows: an update from the last release, and the way back.
func TestSuccessorOfAnotherVersionHasTheRows(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, released := harness.PlanMesh(t, 1, ephemeral), harness.BuildLastRelease(t)
	p := m.POPs[0]
	p.Program = released
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--private")
	for _, program := range []string{harness.Binary, released} {
		p = addSuccessor(t, m, p, program)
		harness.WaitForResult(t, "SELECT count(*) FROM services", "1", p)
	}
}
