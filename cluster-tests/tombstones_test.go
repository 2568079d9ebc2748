package clustertests

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestAwayForTooLong: a POP is down until the others, one of which was told to
// forget it, have deleted their tombstones. It comes back with the deleted
// rows, and they stay deleted. What was written on it meanwhile is kept.
func TestAwayForTooLong(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // tombstones are kept for minutes
	t.Parallel()
	m := harness.NewMesh(t, 3)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	var rows []harness.Row
	for i := range 20 {
		rows = append(rows, harness.BackendRow(fmt.Sprintf("gone-%02d", i), "sa", harness.RefusingAddr(t)))
	}
	a.SQL(t, harness.InsertSQL(append(rows, harness.BackendRow("stays", "sa", harness.RefusingAddr(t)))...))
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.StopAll(t, c)
	harness.Eventually(t, harness.WaitTimeout, func() error { return errors.Join(a.CheckMember(c.Node, "failed"), b.CheckMember(c.Node, "failed")) })
	harness.StopAll(t, b)
	b.Start(t) // b knows c only from before its restart
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, a, b)
	if err := a.RunCommand("members", "forget", c.Node); err != nil { // b learns of this
		t.Fatal(err)
	}
	atOnce(t,
		func() error { return a.Write("DELETE FROM backends WHERE id LIKE 'gone-%'") },
		func() error { return b.Write("DELETE FROM backends WHERE id LIKE 'gone-%'") })
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, a, b)
	began := time.Now()
	harness.Eventually(t, 3*time.Minute, func() error { return errors.Join(a.CheckNoTombstones(), b.CheckNoTombstones()) })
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
