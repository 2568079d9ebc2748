package replication

import (
	"errors"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// TestAwayForTooLong: a POP is down until the others, one of which was told to
// forget it, have deleted their tombstones. It comes back with the deleted
// rows, and they stay deleted. What was written on it meanwhile is kept.
func TestAwayForTooLong(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3, harness.NoHealthChecks)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	m.AddRows(t, a, append(numbered("gone", 20), "stays")...)
	harness.StopAll(t, c)
	waitForMember(t, c.Node, "failed", a, b)
	harness.StopAll(t, b)
	b.Start(t) // b knows c only from before its restart
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, a, b)
	a.MustRun(t, "members", "forget", c.Node) // b learns of this
	atOnce(t,
		func() error { return a.Write("DELETE FROM backends WHERE id LIKE 'gone-%'") },
		func() error { return b.Write("DELETE FROM backends WHERE id LIKE 'gone-%'") })
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, a, b)
	began := time.Now()
	harness.Eventually(t, 4*time.Minute, func() error {
		<-time.After(time.Second) // the POPs look once a minute
		return errors.Join(a.CheckNoTombstones(), b.CheckNoTombstones())
	})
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
