package backends

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLocalRegistrations: a registration replaces another one only at the same address of the same POP.
func TestLocalRegistrations(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.AllowLoopback, "EDGEPROXY_HEARTBEAT_TTL_SECS=3600") // none expires by its TTL
	app := harness.StartBackend(t, "app", "sa")
	register := func(p *harness.POP, id string) {
		t.Helper()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			return p.Change("POST", "register", fmt.Sprintf(`{"id":%q,"app":"web","addr":%q,"local":true}`, id, app.Addr))
		})
		harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, id, "up")
		if b, err := m.POPs[0].BackendInfo(id); err != nil || b.POP != p.Node {
			t.Errorf("%s is reached through %q, want %s: %v", id, b.POP, p.Node, err)
		}
	}
	register(m.POPs[0], "first")
	register(m.POPs[1], "other-machine")
	register(m.POPs[0], "second")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "first", "expired")
	if err := harness.CheckStateOnAll(t, m.POPs, "other-machine", "up"); err != nil {
		t.Error(err)
	}
}
