package replication

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// addEndedPOPs writes what 19,000 ephemeral POPs leave in a database of 0.7. The packed file lacks that, to stay small.
const addEndedPOPs = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 19000)
	INSERT INTO crdt_origins SELECT i + (SELECT max(id) FROM crdt_origins), printf('edge-%08x', i * 2654435761 % 4294967296), 1700000000 + i, 5, 5 FROM n`

// changedByRetirement is what differs in the file of the worn mesh after a new POP has added a rule, and the ended ones are retired.
var changedByRetirement = changedByStart.with(differences{
	"crdt_origins":   {rows: allRows},
	"crdt_rows":      {rows: recordsOf("pop_keys", "ephemeral_pops"), grows: true}, // the tombstones of the ended POP may be purged
	"crdt_owners":    {rows: recordsOf("pop_keys", "ephemeral_pops"), grows: true},
	"pop_keys":       {grows: true},
	"pop_status":     {grows: true},
	"client_rules":   {grows: true},
	"changes":        {grows: true},
	"ephemeral_pops": {grows: true},
})

// TestWornMeshRecoversAndRollsBack starts from the files of 0.7, in which an ended POP has written a service. The upgrade
// alone retires the ended POPs. Then the last release passes that row on, and opens the file with the lists.
func TestWornMeshRecoversAndRollsBack(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	r := release{filepath.Join(releasesDir, "v7-worn")}
	m, released := &harness.Mesh{Key: strings.TrimSpace(r.text(t, "cluster.key"))}, harness.BuildCommit(t, harness.LastRelease)
	base := m.Add(t, harness.NoHealthChecks)
	r.unpack(t, "stopped", base.Dir)
	if err := base.Write(addEndedPOPs); err != nil {
		t.Fatal(err)
	}

	const isRetired = "SELECT count(*) < 50 AND sum(node LIKE 'writer-%' AND collected = -1) FROM crdt_origins"
	base.Start(t)
	// Before another POP joins, or the retirement would wait a minute for that POP's confirmation.
	harness.Eventually(t, 3*time.Minute, func() error { return base.CheckQuery(t, isRetired, "1") })
	second := m.Add(t, ephemeral, harness.NoHealthChecks)
	second.Start(t)
	second.MustRun(t, "client", "deny", "192.0.2.7", "--wait", "30s")
	harness.Eventually(t, 3*time.Minute, func() error { return second.CheckQuery(t, isRetired, "1") })
	harness.WaitForWarning(t, base, false, "past and present POPs")
	expectAllRows(t, r.unpack(t, "stopped", t.TempDir()), base.DB, changedByRetirement)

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
