package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// simulateWithBase calls test with a mesh of one POP with a disk and some ephemeral ones.
func simulateWithBase(t *testing.T, day time.Duration, ephemeral int, test func(*testing.T, *virtualMesh)) {
	simulateWithDay(t, day, nearby, []string{public}, func(t *testing.T, m *virtualMesh) {
		for range ephemeral {
			m.launch()
		}
		m.settle()
		test(t, m)
	})
}

// when returns as soon as a condition holds.
func (m *virtualMesh) when(condition func() bool) {
	m.t.Helper()
	for began := time.Now(); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > settleTimeout {
			m.t.Fatal("waited in vain")
		}
	}
}

func (p *virtualPOP) isReady() bool { return p.checkReady() == nil }

func (p *virtualPOP) expects(q *virtualPOP) bool { return slices.Contains(p.db.POPs().Names(), q.name) }

// succeed stops p the moment that a new ephemeral POP is ready, and returns that one.
func (m *virtualMesh) succeed(p *virtualPOP) *virtualPOP {
	next := m.launch()
	m.when(next.isReady)
	m.terminate(p)
	return next
}

func TestSuccessorsExpectASilentPOPForTheRestOfItsDay(t *testing.T) {
	needs.Slow(t)
	simulateWithBase(t, virtualDay, 1, func(t *testing.T, m *virtualMesh) {
		base, p, killedAt := m.pops[0], m.pops[1], time.Now()
		m.kill(base)
		for range 3 {
			time.Sleep(25 * time.Second)
			p = m.succeed(p)
		}
		if pending := p.unconfirmed(time.Second); len(pending) != 1 || pending[0].POP != base.name || !p.warns("pop-does-not-answer") {
			t.Errorf("a change waits for %v, or there is no warning", pending)
		}
		time.Sleep(time.Until(killedAt.Add(virtualDay + 40*time.Second)))
		if p.expects(base) {
			t.Error("the day has begun anew")
		}
	})
}

func TestSuccessorGetsTheRosterDespiteACut(t *testing.T) {
	needs.Slow(t)
	for name, c := range map[string]struct {
		afterHello bool
		length     time.Duration
	}{
		"the question is lost":               {true, 20 * time.Second},
		"the answer is late":                 {true, 2500 * time.Millisecond},
		"the first sync has given up before": {false, 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulateWithBase(t, 24*time.Hour, 1, func(t *testing.T, m *virtualMesh) {
				base, old := m.pops[0], m.pops[1]
				m.kill(base)
				time.Sleep(20 * time.Second)
				next := m.launch()
				m.when(func() bool { return !c.afterHello || next.db.Replication().Stream(old.name).Connected })
				m.net.Cut(old.ip, next.ip)
				time.AfterFunc(c.length, func() { m.net.Heal(old.ip, next.ip) })
				if m.when(next.isReady); !next.expects(base) {
					t.Errorf("the ready POP expects only %v", next.db.POPs().Names())
				}
				m.must(next.checkWrites())
			})
		})
	}
}

func TestSuccessorsFindALostPOPWhoseUpdateStaysDeleted(t *testing.T) {
	needs.Slow(t)
	simulateEmpty(t, 24*time.Hour, nearby, func(t *testing.T, m *virtualMesh) {
		a, b, far := m.launch(), m.launch(), m.launch()
		m.must(a.create("first"))
		m.settle()
		m.net.Partition(far.ip)
		m.pops = m.pops[:2] // the seed name no longer lists it
		defer far.stop()
		m.must(errors.Join(far.update("first"), a.delete("first")))
		time.Sleep(lostTime)
		m.succeed(a)
		m.succeed(b)
		m.net.list()
		m.net.Partition(far.ip)
		time.Sleep(collectTime)
		m.pops = append(m.pops, far)
		m.net.HealAll()
		m.settle()
	})
}

func TestTombstonesAreCollectedDespiteACrashEachDay(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulateWithBase(t, virtualDay, 2, func(t *testing.T, m *virtualMesh) {
		base := m.pops[0]
		for day := range 4 {
			m.kill(m.pops[1])
			m.launch()
			if day == 0 {
				m.must(base.delete("first"))
			}
			time.Sleep(virtualDay * 3 / 4)
		}
		if horizon, err := base.db.Store().Horizon(t.Context()); err != nil || len(horizon) == 0 {
			t.Errorf("no tombstone was collected: %v", err)
		}
	})
}

func TestPOPThatHasLeftKeepsNoTombstones(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		p, leaver := m.pops[0], m.pops[2]
		m.must(errors.Join(leaver.Leave(t.Context()), p.delete("first")))
		m.terminate(leaver)
		time.Sleep(collectTime)
		if n := p.records().Tombstones; n > 0 {
			t.Errorf("%d tombstones", n)
		}
	})
}

func TestSuccessorOfASlowPOPHasWritesThatNoHelloAnnounces(t *testing.T) {
	simulateEmpty(t, virtualDay, nearby, func(t *testing.T, m *virtualMesh) {
		old := m.launch()
		m.when(old.isReady)
		next := m.launch()
		m.when(func() bool { return next.db.Replication().Stream(old.name).Connected })
		m.net.SetLink(old.ip, next.ip, memnet.Link{Latency: 700 * time.Millisecond}) // as if old were busy
		m.must(old.create("late"))
		m.when(next.isReady)
		m.must(next.checkWrites())
	})
}

func TestWaitForTheURLOfAnAlertHasALimit(t *testing.T) {
	simulateWithBase(t, virtualDay, 0, func(t *testing.T, m *virtualMesh) {
		base := m.pops[0]
		m.must(base.db.Write(t.Context(), func(tx *sqlite.Tx) error {
			copyID := fmt.Sprintf("url/%x", base.db.Replication().Key().Public())
			return errors.Join(
				tx.Put(sqlite.Alerts, "team", map[string]any{"url_id": "url", "format": "json"}),
				tx.Put(sqlite.AlertURLs, copyID, map[string]any{"sealed": []byte("damaged, so the POP cannot pass it on")}))
		}))
		next := m.launch()
		time.Sleep(8 * time.Second)
		if err := next.checkReady(); err == nil || !strings.Contains(err.Error(), "URLs of the alerts") {
			t.Errorf("got %v, want a wait for the URL", err)
		}
		m.await(5*time.Second, next.checkReady)
		m.terminate(base)
		m.when(func() bool { return !next.db.POPs().IsAlive(base.name) })
		began := time.Now()
		if m.when(m.launch().isReady); time.Since(began) > 8*time.Second {
			t.Error("a POP waits for a URL that no living POP has")
		}
	})
}

// awaited returns the POPs for which each kind of command with --wait still waits after a write.
func (p *virtualPOP) awaited() map[string]int {
	ctx := p.mesh.t.Context()
	p.mesh.must(p.db.Write(ctx, func(tx *sqlite.Tx) error { return tx.Put(sqlite.Services, "web", map[string]any{}) }))
	counts := map[string]int{"service": len(p.pending("second", time.Second))}
	backend, err := p.connections.List(ctx, api.ConnectionQuery{Backend: "second", AllPOPs: true, ByPOP: true})
	p.mesh.must(err)
	counts["backend"] = len(slices.DeleteFunc(backend.POPs, func(at api.BackendAtPOP) bool { return at.State == "up" }))
	purged, err := p.purges.Purge(ctx, api.Purge{App: "web", Wait: 1000})
	p.mesh.must(err)
	counts["purge"] = len(purged.Pending)
	return counts
}

func TestFailedPOPsThatAChangeWaitsFor(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	for name, c := range map[string]struct {
		asked  int   // of four POPs; the first one has a disk
		failed []int // in descending order
		want   string
	}{
		"the POP with the disk":       {1, []int{0}, "map[backend:1 purge:1 service:1]"},
		"a dispensable POP":           {1, []int{3}, "map[backend:0 purge:1 service:1]"},
		"exactly half is no majority": {1, []int{3, 2}, "map[backend:2 purge:2 service:2]"},
		"at the POP with the disk":    {0, []int{3}, "map[backend:0 purge:1 service:1]"},
	} {
		t.Run(name, func(t *testing.T) {
			simulateWithBase(t, virtualDay, 3, func(t *testing.T, m *virtualMesh) {
				p := m.pops[c.asked]
				for _, i := range c.failed {
					m.kill(m.pops[i])
				}
				m.when(func() bool { return len(p.db.POPs().Alive) == len(m.pops)-1 })
				time.Sleep(5 * time.Second)
				if got := fmt.Sprint(p.awaited()); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			})
		})
	}
}

// The test watches only the announced state, because a call of NotReady can end the wait.
func TestPOPsThatStartLaterDelayNoReadiness(t *testing.T) {
	needs.Slow(t)
	for _, gap := range []time.Duration{0, 100 * time.Millisecond, 200 * time.Millisecond, 300 * time.Millisecond} {
		t.Run(gap.String(), func(t *testing.T) {
			simulateWithBase(t, 24*time.Hour, 0, func(t *testing.T, m *virtualMesh) {
				for range 4 {
					m.launch()
					time.Sleep(gap)
				}
				time.Sleep(3 * time.Second)
				for _, p := range m.pops {
					if state := p.db.POPs().Self.State; state != steering.Ready {
						t.Errorf("%s is %s", p.name, state)
					}
				}
			})
		})
	}
}

func TestRestartAdoptsNoPOPThatHasLeft(t *testing.T) {
	needs.Slow(t)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		p, stale, leaver := m.pops[0], m.pops[1], m.pops[2]
		stale.stop()
		time.Sleep(20 * time.Second)
		m.must(leaver.Leave(t.Context()))
		m.terminate(leaver)
		time.Sleep(time.Minute)
		stale.start()
		time.Sleep(30 * time.Second)
		p.stop()
		p.start()
		time.Sleep(time.Minute)
		if pending := p.pending("second", time.Second); len(pending) > 0 || p.expects(leaver) {
			t.Errorf("expects %v, and a change waits for %v", p.db.POPs().Names(), pending)
		}
	})
}

func TestNewPOPConfirmsNothingBeforeItHasTheRoster(t *testing.T) {
	needs.Slow(t)
	// Each command returns the POPs that it still waits for.
	for name, command := range map[string]func(p *virtualPOP, wait time.Duration) []string{
		"service": func(p *virtualPOP, wait time.Duration) (names []string) {
			for _, pending := range p.pending("second", wait) {
				names = append(names, pending.POP)
			}
			return names
		},
		"backend": func(p *virtualPOP, _ time.Duration) (names []string) {
			list, err := p.connections.List(p.mesh.t.Context(), api.ConnectionQuery{Backend: "first", AllPOPs: true, ByPOP: true})
			p.mesh.must(err)
			for _, at := range list.POPs {
				if at.State == api.StateSilent {
					names = append(names, at.POP)
				}
			}
			return names
		},
		"purge": func(p *virtualPOP, wait time.Duration) []string {
			ctx := p.mesh.t.Context()
			p.mesh.must(p.db.Write(ctx, func(tx *sqlite.Tx) error { return tx.Put(sqlite.Services, "web", map[string]any{}) }))
			purged, err := p.purges.Purge(ctx, api.Purge{App: "web", Wait: wait.Milliseconds()})
			p.mesh.must(err)
			return purged.Pending
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateWithBase(t, 24*time.Hour, 1, func(t *testing.T, m *virtualMesh) {
				base, old := m.pops[0], m.pops[1]
				m.kill(base)
				time.Sleep(20 * time.Second)
				next := m.launch()
				m.when(func() bool { return next.db.POPs().IsAlive(old.name) })
				if got := command(next, 5*time.Second); !slices.Equal(got, []string{base.name}) {
					t.Errorf("waits for %v, want the POP with the disk", got)
				}
				late := m.launch()
				m.when(func() bool { return late.db.POPs().IsAlive(old.name) })
				m.net.Partition(late.ip)
				if got := command(late, time.Second); !late.db.POPs().LacksRoster || len(got) == 0 {
					t.Errorf("without the roster, it waits for %v", got)
				}
			})
		})
	}
}

func TestTombstoneOutlastsTheKeyOfAPOPThatIsLostLate(t *testing.T) {
	needs.Slow(t)
	const day = 10 * time.Minute
	simulateEmpty(t, day, nearby, func(t *testing.T, m *virtualMesh) {
		p, far := m.launch(), m.launch()
		m.must(p.create("first"))
		m.settle()
		m.net.Partition(far.ip)
		m.pops = m.pops[:1] // the seed name no longer lists it
		defer far.stop()
		m.must(errors.Join(far.update("first"), p.delete("first")))
		time.Sleep(day * 6 / 10)
		m.net.Host(fmt.Sprint(public, m.hosts+1)) // a partition covers the hosts that exist
		m.net.Partition(far.ip)
		m.launch() // only now there is a majority
		time.Sleep(day * 7 / 10)
		m.pops = append(m.pops, far)
		m.net.HealAll()
		m.settle()
	})
}
