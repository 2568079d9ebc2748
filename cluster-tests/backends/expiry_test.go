package backends

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLockedPOPPausesExpiry: a backend whose agent knows only the locked POP stays up at the other POP. One that
// ends meanwhile expires, as it does if the POP is dead.
func TestLockedPOPPausesExpiry(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_HEARTBEAT_TTL_SECS=15", harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=tcp interval=500ms timeout=10s")
	locked, peer := m.POPs[0], m.POPs[1]
	stays := harness.StartBackend(t, "stays", "sa")
	ends, kill := startKillableBackend(t, "ends", "sa")
	harness.StartAgent(t, stays, []*harness.POP{locked}, "--interval", "1s")
	agent := harness.StartAgent(t, ends, []*harness.POP{locked}, "--interval", "1s")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "stays", "up")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "ends", "up")

	holder := harness.OpenSQL(t, locked.DB)
	holder.Exec(t, "BEGIN IMMEDIATE")
	agent.Kill()
	kill()
	harness.WaitForStateOnAll(t, harness.WaitTimeout, []*harness.POP{peer}, "ends", "expired")
	expectStaysUp(t, "stays", 3*time.Second, nil, m.POPs...)
	harness.WaitForWarning(t, peer, true, locked.Node, "another process holds the lock")

	holder.Exec(t, "ROLLBACK")
	harness.WaitForWarning(t, peer, false, "another process holds the lock")
}
