package node

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// copyDisk returns a copy of the POP's directory, which it makes between a stop and a start.
func (p *virtualPOP) copyDisk() string {
	p.stop()
	defer p.start()
	dir := p.mesh.t.TempDir()
	p.mesh.must(os.CopyFS(dir, os.DirFS(p.dir)))
	for _, secret := range []string{"/routing.db.key", "/routing.db.keys"} {
		p.mesh.must(os.Chmod(dir+secret, 0o600))
	}
	return dir
}

// outdateCopies writes at p, and waits until an older disk needs a snapshot.
func (p *virtualPOP) outdateCopies() {
	m := p.mesh
	m.settle()
	for _, id := range []string{"a", "b", "c"} {
		m.must(p.create(id))
		m.settle()
	}
	m.must(p.delete("first"))
	time.Sleep(3 * checkTime)
}

func (p *virtualPOP) changeCount() int {
	all, err := p.Changes(p.mesh.t.Context(), api.ChangeQuery{})
	p.mesh.must(err)
	return len(all)
}

func TestWriteAtARestoredPOPThatIsCutOffSurvives(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		peer, p := m.pops[0], m.pops[1]
		old := p.copyDisk()
		p.outdateCopies()
		want := peer.changeCount() + 1
		p.stop()
		m.net.Partition(p.ip)
		p.dir = old
		p.start()
		m.must(p.create("late"))
		m.net.HealAll()
		m.settle()
		if got := peer.changeCount(); got != want {
			t.Errorf("the history has %d changes, want %d", got, want)
		}
	})
}

func TestEditOfARestoredDiskSurvivesAnOutdatedPeer(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		p, q := m.pops[1], m.pops[2]
		oldP, oldQ := p.copyDisk(), q.copyDisk()
		p.outdateCopies()
		p.stop()
		q.stop()
		m.net.Partition(m.pops[0].ip)
		p.dir, q.dir, m.weights["late"] = oldP, oldQ, 7
		p.execute("INSERT INTO backends (id, app, region, wg_ip, port, weight) VALUES ('late', 'late', 'eu', '198.51.100.1', 3000, 7)")
		p.start()
		q.start()
		m.when(func() bool { return q.weight("late") > 0 })
		m.net.HealAll()
		m.settle()
	})
}

func TestRestartsAddNoHead(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		p := m.pops[1]
		for range 3 {
			m.net.Partition(p.ip)
			p.restartAt(p.ip)
			m.must(p.update("first")) // waits for the first contact
			m.net.HealAll()
			m.settle()
		}
		if heads := p.db.Replication().Heads(); len(heads) != 2 {
			t.Errorf("two POPs have the heads %v", heads)
		}
	})
}

// TestAPOPThatIsSilentForDaysStillCounts: it may run behind a partition, until an operator forgets it.
func TestAPOPThatIsSilentForDaysStillCounts(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulateWithDay(t, virtualDay, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		p, silent, ctx := m.pops[0], m.pops[1], t.Context()
		backup := t.TempDir() + "/backup.db"
		m.must(p.db.Store().Backup(ctx, backup))
		_, err := p.SetService(ctx, "first", api.ServicePatch{Private: new(true)})
		m.must(err)
		m.net.Partition(silent.ip)
		silent.stop()
		m.await(5*virtualDay, func() error {
			if len(p.db.Replication().Peers()) > 0 {
				return errors.New("the silent POP is still expected")
			}
			return nil
		})

		if restored, err := Restore(ctx, p.dir+"/routing.db", backup, RestoreOptions{}); err != nil || restored.HasChanged {
			t.Errorf("the restore has the result %+v, %v; want no change", restored, err)
		}
		addListener := func() error {
			_, err := p.SetService(ctx, "first", api.ServicePatch{Listen: new(":5432")})
			return err
		}
		if err := addListener(); !errors.Is(err, api.ErrConflict) {
			t.Errorf("a listener behind --private gets the error %v, want a refusal", err)
		}
		m.must(p.Parts.Mesh.Forget(ctx, silent.name))
		m.must(addListener())
	})
}
