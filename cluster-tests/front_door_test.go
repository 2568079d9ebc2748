package clustertests

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestPOPDrain: a command on any POP takes another one out of service. That POP keeps its
// connections and still serves new clients. It stays in maintenance when it restarts or is upgraded.
func TestPOPDrain(t *testing.T) {
	t.Parallel()
	m := harness.NewMesh(t, 2)
	sa, us := m.POPs[0], m.POPs[1]
	if err := sa.Write(harness.InsertSQL(harness.StartBackend(t, "b", "sa").Row())); err != nil {
		t.Fatal(err)
	}
	agree := func(of *harness.POP, state string) {
		t.Helper()
		for _, p := range m.POPs {
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckPOPState(of, state) })
		}
	}
	agree(sa, "ready")
	agree(us, "ready")
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return us.CheckBackend("", "b") })
	open := us.ConnectToBackend(t, "")

	if err := sa.RunCommand("pop", "drain", us.Node); err != nil {
		t.Fatal(err)
	}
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

	if err := us.RunCommand("pop", "enable", us.Node); err != nil {
		t.Fatal(err)
	}
	agree(us, "ready")
	if err := us.RunCommand("pop", "drain", us.Node, "--for", "2s"); err != nil {
		t.Fatal(err)
	}
	agree(us, "maintenance")
	agree(us, "ready")
	harness.Eventually(t, harness.ConvergeTimeout, func() error {
		if got, err := sa.Query("SELECT count(*) FROM pop_maintenance"); err != nil || strings.TrimSpace(got) != "0" {
			return fmt.Errorf("%s rows are left, %v", got, err)
		}
		return nil
	})

	// SQL has the same effect. A POP in maintenance can be upgraded.
	if err := sa.Write("INSERT OR REPLACE INTO pop_maintenance VALUES ('" + us.Node + "', NULL)"); err != nil {
		t.Fatal(err)
	}
	agree(us, "maintenance")
	us.Upgrade(t)
	agree(us, "maintenance")
	if err := sa.RunCommand("pop", "drain", "nobody"); err == nil || !strings.Contains(err.Error(), us.Node) {
		t.Errorf("a POP that does not exist: %v", err)
	}
}
