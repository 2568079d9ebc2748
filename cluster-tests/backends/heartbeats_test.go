package backends

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestHeartbeatsThroughAnUpgrade: POPs write no heartbeats at rest. A backend that sends them stays up
// through an upgrade POP by POP, a crash and a rollback. It expires on time when they stop, and no restart brings it back.
func TestHeartbeatsThroughAnUpgrade(t *testing.T) {
	needs.Declare(t, needs.Time)
	released := harness.BuildLastRelease(t)
	m := harness.PlanMesh(t, 2, withSafeTTL, harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=off")
	receiver, peer := m.POPs[0], m.POPs[1]
	receiver.Program, peer.Program = released, released
	m.Start(t)
	receiver.Register(t, harness.StartBackend(t, "sa-1", "sa"), "")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	restart := func(p *harness.POP, program string) {
		receiver.SendHeartbeat(t, "sa-1", "", 200)
		p.Kill(t)
		p.Program = program
		p.Start(t)
		harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	}
	written := func() string { return peer.SQL(t, "SELECT heartbeat_ms FROM registrations") }
	staysUp := func(d time.Duration) { t.Helper(); expectStaysUp(t, "sa-1", d, receiver, m.POPs...) }
	staysUpAtRest := func() {
		t.Helper()
		staysUp(safeTTL / 3)
		before := written()
		staysUp(safeTTL + time.Second)
		if after := written(); after != before {
			t.Errorf("a heartbeat was written at rest: %s became %s", before, after)
		}
	}

	restart(receiver, harness.Binary)
	staysUpAtRest()
	restart(peer, harness.Binary)
	staysUpAtRest()

	receiver.SendHeartbeat(t, "sa-1", "", 200)
	expectStaysUp(t, "sa-1", safeTTL/2, nil, m.POPs...)
	harness.WaitForStateOnAll(t, safeTTL, m.POPs, "sa-1", "expired")
	for _, p := range m.POPs {
		p.Kill(t)
		p.Start(t)
		harness.WaitForStateOnAll(t, safeTTL/3, m.POPs, "sa-1", "expired")
	}

	restart(peer, released)
	staysUp(safeTTL + time.Second)
}
