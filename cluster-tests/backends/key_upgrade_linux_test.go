package backends

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestUpgradedPOPAwaitsMissedKeys: a POP hears no news while it is upgraded. The cut makes that time as long as the test needs.
func TestUpgradedPOPAwaitsMissedKeys(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Quiet) // clients wait for at most 10 s
	m := planKeyMesh(t, 2)
	m.start(t, 2)
	s := m.addService(t, "shop", "header:Session", "--http")
	s.addBackends(t, "shop", 1, 3)
	var earlier sessions
	expectNewKeys(t, m.POPs, keyCount, func() { earlier = s.assign(t, m.POPs[1], newSecrets()) })

	m.network.Cut(t, []int{0}, []int{1})
	missed := s.assign(t, m.POPs[1], newSecrets())
	m.POPs[0].Upgrade(t)
	earlier.expectAt(t, m.POPs[0])
	if err := m.POPs[0].CheckReady(); err != nil {
		t.Error(err)
	}
	m.network.Heal(t)
	missed.expectAt(t, m.POPs[0])
}

func TestUpgradedPOPAwaitsNoKeysOfADeadPeer(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := planKeyMesh(t, 2)
	m.start(t, 2)
	s := m.addService(t, "shop", "header:Session", "--http")
	s.addBackends(t, "shop", 1, 2)
	upgraded, dead := m.POPs[0], m.POPs[1]
	dead.Kill(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { return upgraded.CheckMember(dead.Node, "failed") })

	upgraded.Upgrade(t)
	began := time.Now()
	s.backendOf(t, upgraded, newSecret())
	if waited := time.Since(began); waited > 4*time.Second { // the wait for keys has 10 s
		t.Errorf("a new key has waited %s", waited)
	}
}
