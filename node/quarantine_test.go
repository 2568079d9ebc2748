package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
)

const quarantineWarning = "changes-in-quarantine"

// guardAndSetClocksBack makes the app "first" private while the clocks are ahead, and then corrects them.
func (m *virtualMesh) guardAndSetClocksBack(p *virtualPOP) {
	_, err := p.SetService(m.t.Context(), "first", api.ServicePatch{Private: new(true)})
	m.must(err)
	time.Sleep(time.Second)
	m.settle()
	m.t.Log("all clocks are set back")
	m.setClocks(0)
}

func (m *virtualMesh) setClocks(ahead time.Duration) {
	m.clockStep.Store(int64(ahead))
	m.await(settleTimeout, m.checkClocks)
}

func (p *virtualPOP) hasGuard() bool { return p.router.Snapshot().Closed["first"] != "" }

// expectGuarded fails if p takes clients for the app "first" within this time.
func (p *virtualPOP) expectGuarded(duration time.Duration) {
	p.mesh.t.Helper()
	for began := time.Now(); time.Since(began) < duration; time.Sleep(10 * time.Millisecond) {
		if !p.readiness.Starting() && p.weight("first") > 0 && !p.hasGuard() {
			p.mesh.t.Fatalf("%s serves the private app", p.name)
		}
	}
}

// simulateFutureGuard calls test with two POPs that serve by a guard that is dated in the future.
func simulateFutureGuard(t *testing.T, test func(*testing.T, *virtualMesh)) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		m.setClocks(5 * time.Hour)
		m.guardAndSetClocksBack(m.pops[1])
		test(t, m)
	})
}

func TestNewPOPWaitsForAMajorityToReleaseAGuard(t *testing.T) {
	simulateFutureGuard(t, func(t *testing.T, m *virtualMesh) {
		seed, off, p := m.pops[0], m.pops[1], m.add(public)
		off.stop()
		p.start()
		p.expectGuarded(checkTime + 5*time.Second)
		if p.isReady() || !seed.warns(quarantineWarning) {
			t.Errorf("the new POP is ready (%v), or its peer does not warn", p.isReady())
		}
		seed.stop()
		p.restartAt(p.ip)
		p.expectGuarded(10 * time.Second)
		seed.start()
		off.start()
		p.expectGuarded(10 * time.Second)
		m.settle()
		m.when(func() bool { return p.hasGuard() && !seed.warns(quarantineWarning) })
	})
}

func TestPOPThatGotReadyWithoutRowsWaitsForAGuard(t *testing.T) {
	simulateFutureGuard(t, func(t *testing.T, m *virtualMesh) {
		seed, p := m.pops[0], m.add(public)
		m.pops[1].stop()
		m.net.Host(p.ip)
		m.net.Partition(seed.ip)
		p.start()
		m.when(func() bool { return !p.readiness.Starting() })
		m.net.HealAll()
		m.when(func() bool { return p.records().Quarantined > 0 })
		p.expectGuarded(10 * time.Second)
		m.must(p.startLoader(t.Context(), &datalayer.Layer{Store: p.db.Store()})) // as when the watchdog replaces the data layer
		p.expectGuarded(time.Second)
		if refusal := p.upgradeRefusal(); !strings.Contains(refusal, "quarantine") {
			t.Errorf("the refusal of an upgrade is %q", refusal)
		}
		held, err := p.Parts.Mesh.Quarantine(t.Context())
		m.must(err)
		for _, h := range held {
			m.must(p.Parts.Mesh.Release(t.Context(), h.Row))
		}
		m.when(func() bool { return p.isReady() && p.hasGuard() })
	})
}

func TestNewPOPWaitsForTheAppOfABackend(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	for edit, wantReady := range map[string]bool{
		"UPDATE backends SET app = 'private'": false,
		"INSERT INTO backends (id, app, region, wg_ip, port) VALUES ('b', 'b', 'eu', '198.51.100.2', 1); UPDATE backends SET weight = 9": true,
	} {
		simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
			m.setClocks(time.Hour)
			m.pops[0].execute(edit)
			time.Sleep(10 * time.Second)
			m.setClocks(0)
			m.pops[1].stop()
			p := m.add(public)
			p.start()
			time.Sleep(40 * time.Second) // longer than a first sync
			if held := p.records().Quarantined; held == 0 || p.isReady() != wantReady {
				t.Errorf("after %s: %d rows are in quarantine, and ready is %v", edit, held, p.isReady())
			}
		})
	}
}

func TestPOPWithRowsServesDespiteItsQuarantine(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		all, off, p := m.pops, m.pops[1], m.pops[2]
		time.Sleep(2 * time.Second) // until it is no longer new
		p.stop()
		m.pops = all[:2]
		m.setClocks(time.Hour)
		m.guardAndSetClocksBack(off)
		m.pops = all
		off.stop()
		p.start()
		m.when(p.isReady)
		off.start()
		m.when(func() bool { return p.warns(quarantineWarning) })
		p.restartAt(p.ip)
		p.expectGuarded(10 * time.Second)
		m.settle()
	})
}

func TestForgetReachesAPOPWhoseMeshTimeLags(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public, public, public}, func(t *testing.T, m *virtualMesh) {
		restarted, lagging := m.pops[0], m.pops[1]
		for _, dead := range slices.Clone(m.pops[2:]) {
			m.kill(dead)
		}
		m.settle()
		m.clockStep.Store(int64(72 * time.Hour))
		restarted.restartAt(restarted.ip) // it loses the clocks of the dead POPs, and its serf their names
		m.when(restarted.isReady)
		m.await(settleTimeout, restarted.checkClock)
		m.must(restarted.update("first"))
		m.when(func() bool { return lagging.warns(quarantineWarning) })

		for _, dead := range m.removed {
			m.must(restarted.Parts.Mesh.Forget(t.Context(), dead.name))
		}
		m.await(time.Minute, m.checkClocks)
		m.settle()
	})
}

func TestDeleteInQuarantineAtOnePOPHoldsAtTheOthers(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		all, seed, off, late := m.pops, m.pops[0], m.pops[1], m.pops[2]
		time.Sleep(2 * time.Second) // until it is no longer new
		late.stop()
		m.pops = all[:2]
		m.setClocks(6 * checkTime)
		m.must(seed.delete("first"))
		m.settle()
		m.setClocks(0)
		m.pops = all
		off.stop() // so that no majority releases the delete
		late.start()
		m.when(late.isReady)
		off.start()

		time.Sleep(checkTime) // a purge takes up to three checks
		m.when(func() bool { return seed.records().Tombstones == 0 })
		if late.records().Quarantined == 0 {
			t.Fatal("the delete was released before its tombstone was purged")
		}
		for began := time.Now(); time.Since(began) < 6*checkTime; time.Sleep(time.Second) {
			m.must(errors.Join(seed.checkWrite("first"), off.checkWrite("first")))
		}
		m.settle()
	})
}
