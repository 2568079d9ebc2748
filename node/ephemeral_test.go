package node

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// lostTime is enough to notice a failure, and then to stop waiting for an ephemeral POP.
const lostTime = 50 * time.Second

// simulatePlatform calls test with a mesh of ephemeral POPs that have these settings.
func simulatePlatform(t *testing.T, pops int, env []string, test func(*testing.T, *virtualMesh)) {
	simulateEmpty(t, virtualDay, nearby, func(t *testing.T, m *virtualMesh) {
		m.env = env
		for range pops {
			m.launch()
		}
		m.must(m.pops[0].create("first"))
		m.settle()
		test(t, m)
	})
}

// launch starts an ephemeral POP. All of them have the same settings.
func (m *virtualMesh) launch() *virtualPOP {
	p := m.add(public)
	p.seed, p.base = seedName, "edge"
	m.net.list(m.pops...)
	p.start()
	return p
}

func (m *virtualMesh) terminate(p *virtualPOP) {
	p.stop()
	m.remove(p)
}

func (m *virtualMesh) kill(p *virtualPOP) {
	m.net.Partition(p.ip)
	m.terminate(p)
}

// tablesWith returns the tables in which p has a row about a POP.
func (p *virtualPOP) tablesWith(name string) (tables []string) {
	p.mesh.must(p.db.Store().Write(p.mesh.t.Context(), func(tx *sqlite.Tx) error {
		for _, table := range []sqlite.Table{sqlite.PopKeys, sqlite.PopMaintenance, sqlite.EphemeralPOPs} {
			if _, found, _ := tx.Get(table, name); found { // Write returns the error
				tables = append(tables, table.Name)
			}
		}
		return nil
	}))
	return tables
}

func (p *virtualPOP) warns(id string) bool {
	list, _ := p.warnings.List()
	return slices.ContainsFunc(list, func(w api.Warning) bool { return w.Help == id })
}

// pending writes a row, and returns the POPs that have not confirmed it after some time.
func (p *virtualPOP) pending(id string, wait time.Duration) []api.PendingPOP {
	p.mesh.must(p.create(id))
	return p.unconfirmed(wait)
}

// unconfirmed returns the POPs that have not confirmed the writes of p after some time.
func (p *virtualPOP) unconfirmed(wait time.Duration) []api.PendingPOP {
	confirmed, err := p.confirmer.Confirm(p.mesh.t.Context(), api.Confirm{Wait: wait.Milliseconds()})
	p.mesh.must(err)
	return confirmed.Pending
}

// checkNoTrace returns an error if a POP still knows a removed one. It ends the test if a POP warns about one.
func (m *virtualMesh) checkNoTrace() (err error) {
	for _, p := range m.pops {
		if p.warns("pop-does-not-answer") {
			m.t.Fatalf("%s warns about a silent POP", p.name)
		}
		for _, q := range m.removed {
			if tables, listed := p.tablesWith(q.name), p.db.POPs().Knows(q.name); listed || tables != nil {
				err = fmt.Errorf("%s has %s in the tables %v; listed: %v", p.name, q.name, tables, listed)
			}
		}
	}
	return err
}

func (p *virtualPOP) drain(q *virtualPOP, seconds int64) {
	p.mesh.must(p.pops.Drain(p.mesh.t.Context(), q.name, api.Drain{Seconds: seconds, Force: true}))
	time.Sleep(2 * time.Second)
}

func TestStoppedEphemeralPOPLeavesNoTrace(t *testing.T) {
	simulatePlatform(t, 3, []string{"EDGEPROXY_STRICT_LIMITS=on"}, func(t *testing.T, m *virtualMesh) {
		last := m.pops[0]
		last.drain(m.pops[1], 0)
		for _, p := range slices.Clone(m.pops[1:]) {
			m.must(p.create("by-" + p.name))
			m.terminate(p)
			if pending := last.pending("after-"+p.name, time.Second); len(pending) > 0 {
				t.Errorf("a change waits for %v", pending)
			}
		}
		m.await(15*time.Second, m.checkNoTrace)
		m.settle()
		if !last.db.Replication().RightsMesh().Met {
			t.Error("the last POP grants no slots")
		}
		if status, err := last.db.Replication().Status(t.Context()); err != nil || len(status.Peers) > 0 {
			t.Errorf("status has the streams %v: %v", status.Peers, err)
		}
	})
}

func TestCrashedEphemeralPOPIsDeletedByPOPsThatNeverMetIt(t *testing.T) {
	needs.Slow(t)
	simulatePlatform(t, 3, nil, func(t *testing.T, m *virtualMesh) {
		crashed := m.pops[2]
		m.kill(crashed)
		time.Sleep(20 * time.Second)
		if m.checkNoTrace() == nil {
			t.Fatal("silence has removed a POP at once")
		}
		if pending := m.pops[0].pending("second", lostTime); len(pending) > 0 {
			t.Errorf("a change waits for %v", pending)
		}
		for range 2 {
			m.launch()
			m.settle()
			m.terminate(m.pops[0])
		}
		time.Sleep(virtualDay / 2)
		if tables := m.pops[0].tablesWith(crashed.name); !slices.Contains(tables, "pop_keys") {
			t.Fatalf("before the end of the day, the POP is only in %v", tables)
		}
		m.await(virtualDay+2*time.Minute, m.checkNoTrace)
	})
}

func TestLastPOPsOfAQuickUpdateCleanUp(t *testing.T) {
	needs.Slow(t)
	simulatePlatform(t, 2, nil, func(t *testing.T, m *virtualMesh) {
		witness := m.pops[1]
		m.terminate(m.pops[0])
		m.launch()
		m.launch()
		time.Sleep(1500 * time.Millisecond)
		m.net.Partition(witness.ip)
		m.terminate(witness)
		m.removed = m.removed[:1] // the rows of the witness stay for a day
		if m.checkNoTrace() == nil {
			t.Fatal("the witness has cleaned up, but the test needs that it has not")
		}
		m.await(virtualDay-30*time.Second, m.checkNoTrace)
	})
}

func TestCutOffEphemeralPOPKeepsRowsAndDrain(t *testing.T) {
	needs.Slow(t)
	simulatePlatform(t, 3, nil, func(t *testing.T, m *virtualMesh) {
		near, far := m.pops[0], m.pops[2]
		near.drain(far, 0)
		m.net.Partition(far.ip)
		m.net.list()
		m.must(near.delete("first"))
		time.Sleep(lostTime)
		if a, b := near.pending("near", time.Second), far.pending("far", time.Second); len(a) != 0 || len(b) != 2 {
			t.Errorf("the majority waits for %v, and the minority for %v", a, b)
		}
		m.net.HealAll()
		m.await(settleTimeout, func() error { return errors.Join(near.checkWrites(), far.checkWrites()) })
		if tables := near.tablesWith(far.name); len(tables) != 3 || far.checkReady() == nil || far.warns("pop-was-forgotten") {
			t.Errorf("the POP is in the tables %v, and is ready or was forgotten", tables)
		}
	})
}

func TestSilentEphemeralPOPStaysExpected(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	for name, c := range map[string]struct {
		pops int
		env  []string
	}{
		"without a majority": {2, nil},
		"with strict limits": {3, []string{"EDGEPROXY_STRICT_LIMITS=on"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulatePlatform(t, c.pops, c.env, func(t *testing.T, m *virtualMesh) {
				m.kill(m.pops[1])
				time.Sleep(lostTime)
				if p := m.pops[0]; len(p.pending("second", time.Second)) != 1 || !p.warns("pop-does-not-answer") {
					t.Errorf("%s expects %v, or does not warn", p.name, p.db.POPs().Names())
				}
			})
		})
	}
}

func TestEphemeralPOPReturnsWithItsDisk(t *testing.T) {
	needs.Slow(t)
	simulatePlatform(t, 2, nil, func(t *testing.T, m *virtualMesh) {
		peer, p, name := m.pops[0], m.pops[1], m.pops[1].name
		for _, off := range []time.Duration{0, 4 * time.Second, 10 * time.Second} {
			p.stop()
			time.Sleep(off)
			p.start()
			time.Sleep(10 * time.Second)
			m.settle()
			if tables := peer.tablesWith(name); p.name != name || len(tables) != 2 || p.warns("pop-was-forgotten") {
				t.Fatalf("after %v: %s is called %s, is in the tables %v, or warns", off, name, p.name, tables)
			}
		}
		peer.drain(p, 0)
		p.stop()
		time.Sleep(10 * time.Second)
		p.start()
		p.expectDrainedComeback(peer)
	})
}

// expectDrainedComeback waits until a peer has the drain and the warning of p, which must never be ready meanwhile.
func (p *virtualPOP) expectDrainedComeback(peer *virtualPOP) {
	p.mesh.await(settleTimeout, func() error {
		if p.checkReady() == nil {
			p.mesh.t.Fatal("the drained POP is ready")
		}
		if tables := peer.tablesWith(p.name); !slices.Contains(tables, "pop_maintenance") || !peer.warns("pop-was-forgotten") {
			return fmt.Errorf("the POP is in the tables %v, or there is no warning", tables)
		}
		return nil
	})
}

func TestForgottenPOPStaysDrained(t *testing.T) {
	needs.Slow(t)
	for name, away := range map[string]time.Duration{"soon": 10 * time.Second, "after the deletes were purged": 3 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
				peer, drained, serving := m.pops[0], m.pops[1], m.pops[2]
				peer.drain(drained, 3600)
				before, _ := peer.pops.Maintenance(drained.name)
				m.net.Partition(peer.ip)
				time.Sleep(20 * time.Second)
				m.must(peer.Parts.Mesh.ForgetAll(t.Context(), []string{drained.name, serving.name}))
				time.Sleep(away)
				if deletes := peer.records().Tombstones; (deletes == 0) != (away > time.Minute) {
					t.Fatalf("%d deletes after %v", deletes, away)
				}
				m.net.HealAll()
				drained.expectDrainedComeback(peer)
				if after, _ := peer.pops.Maintenance(drained.name); after != before {
					t.Errorf("the drain was %v, and is %v", before, after)
				}
				m.must(peer.pops.Enable(t.Context(), drained.name))
				m.settle()
				for _, p := range m.pops {
					if warns := p.db.Replication().Condition().WasForgotten; warns != (p != peer) {
						t.Errorf("%s warns that it was forgotten: %v", p.name, warns)
					}
				}
			})
		})
	}
}

func TestNewMachineInheritsNoDrain(t *testing.T) {
	needs.Slow(t)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		peer, p := m.pops[0], m.pops[1]
		peer.drain(p, 0)
		p.stop()
		time.Sleep(15 * time.Second)
		m.must(peer.Parts.Mesh.Forget(t.Context(), p.name))
		p.dir = t.TempDir()
		p.start()
		m.settle()
		if p.warns("pop-was-forgotten") {
			t.Error("the new machine warns that it was forgotten")
		}
	})
}

// A POP that joins during the leave of another one can miss that message, and sees only a failure while it still runs.
func TestPOPThatFailsWhileStoppingGetsTimeToExit(t *testing.T) {
	simulatePlatform(t, 2, nil, func(t *testing.T, m *virtualMesh) {
		peer, p := m.pops[0], m.pops[1]
		p.readiness.SetStopping()
		time.Sleep(2 * time.Second)
		m.kill(p)
		m.await(lostTime, func() error {
			if peer.db.POPs().IsAlive(p.name) || peer.db.Replication().Stream(p.name).Connected {
				return errors.New("the failure is not noticed")
			}
			return nil
		})
		time.Sleep(3 * time.Second)
		if peer.tablesWith(p.name) == nil {
			t.Error("the rows are deleted while the POP could write them again")
		}
		m.await(10*time.Second, m.checkNoTrace)
	})
}

func TestCopyOfAnEphemeralPOPDoesNotLeaveInItsName(t *testing.T) {
	simulatePlatform(t, 2, nil, func(t *testing.T, m *virtualMesh) {
		peer, original, copied := m.pops[0], m.pops[1], m.add(public)
		m.pops, copied.base = m.pops[:2], original.base
		m.must(os.CopyFS(copied.dir, os.DirFS(original.dir)))
		m.must(errors.Join(os.Chmod(copied.dir+"/routing.db.key", 0o600), os.Chmod(copied.dir+"/routing.db.keys", 0o600)))
		copied.start()
		for range 2000 {
			if time.Sleep(10 * time.Millisecond); !peer.db.POPs().IsAlive(original.name) {
				t.Error("the original does not count as alive")
				break
			}
		}
		if err := copied.end(); !errors.Is(err, ErrRenamed) {
			t.Errorf("the copy has ended with %v", err)
		}
		m.settle()
	})
}
