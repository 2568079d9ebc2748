package replication

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestAwayForTooLong: a POP is down until the others, one of which was told to
// forget it, have deleted the tombstones of agents' backends. It comes back with the
// deleted rows, and they stay deleted. What was written on it meanwhile is kept.
func TestAwayForTooLong(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time)
	m := harness.NewMesh(t, 3, harness.NoHealthChecks)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	m.AddRows(t, a, append(numbered("gone", 20), "stays")...)
	a.SQL(t, `INSERT INTO registrations (id, heartbeat_ms, ttl_secs) SELECT id, unixepoch() * 1000, 3600 FROM backends WHERE id LIKE 'gone-%'`)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.StopAll(t, c)
	waitForMember(t, c.Node, "failed", a, b)
	harness.StopAll(t, b)
	b.Start(t) // b knows c only from before its restart
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, a, b)
	a.MustRun(t, "pop", "forget", c.Node) // b learns of this
	atOnce(t,
		func() error { return a.Write("DELETE FROM backends WHERE id LIKE 'gone-%'") },
		func() error { return b.Write("DELETE FROM backends WHERE id LIKE 'gone-%'") })
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, a, b)
	began := time.Now()
	harness.Eventually(t, 4*time.Minute, func() error {
		<-time.After(time.Second) // the POPs look once a minute
		return errors.Join(a.CheckNoTombstones(), b.CheckNoTombstones())
	})
	if kept := a.Metric(t, "edgeproxy_records_kept"); kept != 0 {
		t.Fatalf("%v tombstones of agents are kept", kept)
	}
	t.Logf("no delete is remembered after %s", time.Since(began).Round(time.Second))

	c.SQL(t, harness.InsertSQL(harness.BackendRow("own", "sa", harness.RefusingAddr(t)))+"UPDATE backends SET weight=7 WHERE id='stays'")
	harness.StopAll(t, b) // so that c learns of the deletes from a alone
	c.Start(t)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "own|1\nstays|7", a, c)
	b.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.WaitForResult(t, "SELECT id, weight FROM backends ORDER BY id", "own|1\nstays|7", m.POPs...)
	harness.CheckReplication(t, "after", m.POPs...)
}

// TestFirstFileAfterRemovals: a script gives each machine a private app with a backend of its own, and a shared backend.
func TestFirstFileAfterRemovals(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, harness.NoHealthChecks)
	first, next := m.POPs[0], m.POPs[1]
	addr := harness.RefusingAddr(t).String()
	for id, p := range map[string]*harness.POP{"admin-1": first, "admin-2": next} {
		p.MustRun(t, "service", "add", "admin", "--private", "--db", p.DB)
		p.MustRun(t, "backend", "add", id, "--app", "admin", "--region", "eu", "--addr", addr, "--db", p.DB)
		p.MustRun(t, "backend", "add", "shared", "--app", "web", "--region", "eu", "--addr", addr, "--db", p.DB)
		p.SQL(t, "INSERT INTO client_rules (id, clients, action) VALUES ('203.0.113.7/32', '203.0.113.7/32', 'deny')")
	}
	first.Start(t)
	first.MustRun(t, "service", "remove", "admin", "--with-backends")
	first.MustRun(t, "backend", "remove", "shared")
	first.MustRun(t, "client", "forget", "203.0.113.7")

	next.Start(t)
	harness.WaitForResult(t, "SELECT id FROM backends UNION ALL SELECT app FROM services UNION ALL SELECT id FROM options UNION ALL SELECT id FROM client_rules",
		"admin-2", m.POPs...)
	harness.WaitForResult(t, "SELECT id FROM default_apps WHERE id GLOB '*/admin'", "closed/admin", m.POPs...)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		_, out, _ := next.Run(t, "status", "--json")
		named := []string{"backend shared was removed at " + first.Node, "a client rule was removed", "edgeproxy apply"}
		if !harness.ContainsAll(out, named) || strings.Contains(out, "203.0.113.7") {
			return fmt.Errorf("status must name the ignored rows, but no client: %s", out)
		}
		return nil
	})
}
