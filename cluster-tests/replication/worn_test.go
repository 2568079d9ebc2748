package replication

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// addEndedPOPs writes what 19,000 ephemeral POPs leave in a database of 0.7. No POP of 0.7 can join it then.
const addEndedPOPs = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 19000)
	INSERT INTO crdt_origins SELECT i + (SELECT max(id) FROM crdt_origins), printf('edge-%08x', i * 2654435761 % 4294967296), 1700000000 + i, 5, 5 FROM n`

// TestWornMeshRecoversAndRollsBack: the upgrade alone retires the ended POPs. Then a POP of 0.7 passes on a row of one
// of them, and 0.7 opens the file with the lists.
func TestWornMeshRecoversAndRollsBack(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, released := harness.PlanMesh(t, 1, harness.NoHealthChecks), harness.BuildCommit(t, "63c26f2f")
	base := m.POPs[0]
	base.Program = released
	base.Start(t)
	writer := m.Add(t, ephemeral, harness.NoHealthChecks)
	writer.Start(t)
	writer.MustRun(t, "service", "add", "web", "--private")
	harness.WaitForResult(t, "SELECT count(*) FROM services", "1", base)
	writer.Stop(t)
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "1", base)
	base.Stop(t)
	if err := base.Write(addEndedPOPs); err != nil {
		t.Fatal(err)
	}

	base.Program = harness.Binary
	base.Start(t) // it may retire them before it first looks for warnings
	second := m.Add(t, ephemeral, harness.NoHealthChecks)
	second.Start(t)
	second.MustRun(t, "client", "deny", "192.0.2.7", "--wait", "30s")
	isRetired := fmt.Sprintf("SELECT count(*) < 50 AND sum(node = '%s' AND collected = -1) FROM crdt_origins", writer.Node)
	for _, p := range []*harness.POP{base, second} {
		harness.Eventually(t, 3*time.Minute, func() error { return p.CheckQuery(t, isRetired, "1") })
	}
	harness.WaitForWarning(t, base, false, "past and present POPs")

	base.Stop(t)
	older := addSuccessor(t, m, second, released)
	last := addSuccessor(t, m, older, harness.Binary)
	harness.WaitForResult(t, "SELECT count(*) FROM services", "1", last)

	base.Program = released
	base.SetEnv("EDGEPROXY_JOIN", last.Setting("EDGEPROXY_GOSSIP_ADDR"))
	base.Start(t)
	base.MustRun(t, "service", "add", "api", "--private")
	harness.WaitForResult(t, "SELECT count(*) FROM services", "2", base, last)
	harness.WaitForEqualRows(t, harness.WaitTimeout, base, last)
}
