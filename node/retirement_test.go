package node

import (
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// checkTime is more than the time between two checks, at which a POP purges tombstones and retires heads.
const checkTime = 65 * time.Second

// refuseOrigins keeps a POP from storing the writes of further origins.
const refuseOrigins = "CREATE TRIGGER full BEFORE INSERT ON crdt_origins BEGIN SELECT raise(FAIL, 'the disk is full'); END"

// retireAll makes p retire every head, also those of live POPs and of POPs that are off. No promise may depend on who has ended.
func (m *virtualMesh) retireAll(p *virtualPOP) error {
	ctx, r := m.t.Context(), p.db.Replication()
	n, err := p.db.Store().Retire(ctx, r.Heads())
	if n == 0 && err == nil {
		return errSkipped
	}
	_, sendErr := r.TakeLocalChanges(ctx)
	return errors.Join(err, sendErr)
}

// checkHeads returns an error unless all POPs have the same version vector.
func (m *virtualMesh) checkHeads() error {
	first := m.pops[0].db.Replication().Heads()
	for _, p := range m.pops[1:] {
		if heads := p.db.Replication().Heads(); !maps.Equal(heads, first) {
			return fmt.Errorf("%s has the heads %v, and %s has %v", p.name, heads, m.pops[0].name, first)
		}
	}
	return nil
}

// passBy gives p the heads that so many ended POPs leave. Each has crashed that often.
func (p *virtualPOP) passBy(pops, epochs int) {
	var d crdt.Delta
	for range pops {
		p.mesh.hosts++
		for epoch := range uint32(epochs) {
			d.Ranges = append(d.Ranges, crdt.Range{Origin: crdt.Origin{Node: fmt.Sprint("ended-", p.mesh.hosts), Epoch: 1 + epoch}, To: 3})
		}
	}
	_, err := p.db.Store().Apply(p.mesh.t.Context(), "", d)
	p.mesh.must(err)
}

func (p *virtualPOP) markers() int { return len(retirement.Markers(p.db.Replication().Heads())) }

func TestHundredsOfEndedPOPsAreRetired(t *testing.T) {
	needs.Slow(t)
	for name, env := range map[string][]string{"full mesh": nil, "above the fanout limit": {"EDGEPROXY_FANOUT_LIMIT=2"}} {
		t.Run(name, func(t *testing.T) {
			simulatePlatform(t, 3, env, func(t *testing.T, m *virtualMesh) {
				m.pops[1].passBy(199, 2)
				time.Sleep(3 * checkTime)
				if m.pops[0].markers() > 0 {
					t.Fatal("the crashes of 199 POPs have led to a list")
				}
				m.pops[1].passBy(1, 1)
				m.await(5*checkTime, func() error {
					if heads := m.pops[0].db.Replication().Heads(); len(heads) > len(m.pops)+1 {
						return fmt.Errorf("there are %d heads", len(heads))
					}
					return m.checkHeads()
				})
				m.settle()
			})
		})
	}
}

// TestWaitAsksForHeadsThatThePeerRetires: the question names them, because it was made before.
func TestWaitAsksForHeadsThatThePeerRetires(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		asking, peer := m.pops[0], m.pops[1]
		asking.passBy(5, 1)
		time.Sleep(20 * time.Second)
		m.must(m.checkHeads())
		m.net.Partition(peer.ip)
		m.must(m.retireAll(peer))
		time.AfterFunc(time.Second, m.net.HealAll)
		if pending := asking.pending("second", 30*time.Second); len(pending) > 0 {
			t.Errorf("the change waits for %v", pending)
		}
	})
}

func TestTombstonesAreCollectedDespiteARetirementAtEachCheck(t *testing.T) {
	needs.Slow(t)
	simulateEmpty(t, 24*time.Hour, nearby, func(t *testing.T, m *virtualMesh) {
		m.retireAt = 1
		m.add(public).start()
		m.add(public).start()
		p, writer := m.pops[0], m.pops[1]
		m.must(writer.create("deleted"))
		m.settle()
		m.must(writer.delete("deleted"))
		m.add(public).start()
		m.settle()
		m.must(writer.Leave(t.Context()))
		m.terminate(writer)
		m.must(m.retireAll(p))
		for began := time.Now(); p.records().Tombstones > 0; time.Sleep(20 * time.Second) {
			if p.passBy(1, 1); time.Since(began) > 3*checkTime {
				t.Fatalf("%d tombstones stay", p.records().Tombstones)
			}
		}
	})
}

// TestRetirementsOnBothSidesOfAPartition: the key of a POP that was once forgotten has an old delete, whose writer is then retired.
func TestRetirementsOnBothSidesOfAPartition(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		first, p := m.pops[0], m.pops[1]
		p.stop()
		m.await(settleTimeout, func() error { return first.Parts.Mesh.Forget(t.Context(), p.name) })
		p.start()
		m.settle()
		p.restartAt(p.ip) // ends its true warning
		m.settle()
		m.net.Partition(p.ip)
		for _, q := range m.pops {
			q.passBy(1, 1)
			m.must(q.create("by-" + q.name))
			time.Sleep(20 * time.Second)
			m.must(m.retireAll(q))
		}
		m.net.HealAll()
		m.settle()
		m.await(settleTimeout, m.checkHeads)
		if p.warns("pop-was-forgotten") {
			t.Error("the POP warns that it was forgotten")
		}
	})
}

func TestPOPThatIsOffSeemsToHaveNoFurtherWrites(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		p, off := m.pops[0], m.pops[1]
		p.passBy(5, 1)
		time.Sleep(20 * time.Second)
		off.stop()
		m.must(m.retireAll(p))
		time.Sleep(20 * time.Second)
		if missing := p.records().Missing; p.markers() != 1 || missing > 0 {
			t.Errorf("%d markers, and %d writes are missing", p.markers(), missing)
		}
	})
}

func TestNewPOPIsReadyBesideAPeerThatHasMissedARetirement(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		p, stuck := m.pops[0], m.pops[1]
		p.passBy(5, 1)
		time.Sleep(20 * time.Second)
		stuck.execute(refuseOrigins)
		m.must(m.retireAll(p))
		next := m.add(public)
		next.start()
		m.await(10*time.Second, next.checkReady)
	})
}

func TestStatusNamesThePOPThatStallsRetiring(t *testing.T) {
	needs.Slow(t)
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		p, stuck := m.pops[0], m.pops[1]
		checkWarning := func(want bool) error {
			_, list := p.warnings.List()
			namesPOP := func(w api.Warning) bool {
				return w.Help == "retiring-has-stalled" && strings.Contains(w.Text, stuck.name)
			}
			if slices.ContainsFunc(list, namesPOP) != want {
				return fmt.Errorf("the advice is %v", list)
			}
			return nil
		}
		stuck.execute(refuseOrigins)
		p.passBy(200, 1)
		time.Sleep(4 * time.Minute)
		m.must(checkWarning(false))
		m.await(3*checkTime, func() error { return checkWarning(true) })
		stuck.execute("DROP TRIGGER full")
		m.await(2*checkTime, func() error { return checkWarning(false) })
		if p.markers() != 1 {
			t.Error("the warning has ended without a retirement")
		}
	})
}

// execute runs a statement on the POP's database, as another program does.
func (p *virtualPOP) execute(statement string) {
	db, err := sql.Open(sqlite.Driver, p.dir+"/routing.db")
	p.mesh.must(err)
	defer db.Close()
	_, err = db.Exec(statement)
	p.mesh.must(err)
}
