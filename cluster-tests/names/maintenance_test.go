package names

import (
	"errors"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPOPDrain: a command on any POP takes another one out of service. That POP keeps its
// connections and still serves new clients. It stays in maintenance when it restarts or is upgraded.
func TestPOPDrain(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	sa, us := m.POPs[0], m.POPs[1]
	sa.SQL(t, harness.InsertSQL(harness.StartBackend(t, "b", "sa").Row()))
	agree := func(of *harness.POP, state string) {
		t.Helper()
		for _, p := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckPOPState(of, state) })
		}
	}
	agree(sa, "ready")
	agree(us, "ready")
	harness.Eventually(t, harness.WaitTimeout, func() error { return us.CheckBackend("", "b") })
	open := us.ConnectToBackend(t, "")

	sa.MustRun(t, "pop", "drain", us.Node)
	agree(us, "maintenance")
	if err := errors.Join(open.Echo("still there?"), us.CheckBackend("", "b")); err != nil {
		t.Errorf("in maintenance: %v", err)
	}
	if _, out, _ := sa.Run(t, "status", "--api", sa.API); !strings.Contains(out, "edgeproxy pop enable "+us.Node) {
		t.Errorf("status does not tell how to end it: %s", out)
	}
	if err := us.RunCommand("pop", "drain", sa.Node); err == nil || !strings.Contains(err.Error(), "--force") {
		t.Errorf("the last POP in service: %v", err)
	}
	open.Close()
	us.Stop(t)
	us.Launch(t)
	us.WaitFor(t, func() error { return us.CheckPOPState(us, "maintenance") })
	agree(us, "maintenance")

	us.MustRun(t, "pop", "enable", us.Node)
	agree(us, "ready")
	agree(sa, "ready") // a drain needs another ready POP, and after the restart sa is silent until its first report
	us.MustRun(t, "pop", "drain", us.Node, "--for", "15s")
	agree(us, "maintenance")
	agree(us, "ready")
	harness.WaitForResult(t, "SELECT count(*) FROM pop_maintenance", "0", sa)

	// SQL has the same effect. A POP in maintenance can be upgraded.
	sa.SQL(t, "INSERT OR REPLACE INTO pop_maintenance VALUES ('"+us.Node+"', NULL)")
	agree(us, "maintenance")
	us.Upgrade(t)
	agree(us, "maintenance")
	if err := sa.RunCommand("pop", "drain", "nobody"); err == nil || !strings.Contains(err.Error(), us.Node) {
		t.Errorf("a POP that does not exist: %v", err)
	}
}
