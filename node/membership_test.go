package node

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

var nearby = memnet.Config{Latency: 10 * time.Millisecond}

func TestOwnEchoIsNoNameConflict(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		for range 3 {
			m.pops[1].readvertise()
			m.settle()
		}
	})
}

// One POP learns the new address first. Another one asks it to probe the former address, where the moved POP answers too.
func TestIndirectProbesDoNotKeepAFormerAddress(t *testing.T) {
	needs.Slow(t)
	simulate(t, nearby, []string{public, public, public}, func(t *testing.T, m *virtualMesh) {
		outdated, moved, informed := m.pops[0], m.pops[1], m.pops[2]
		former := moved.ip
		informed.stop()
		m.net.Cut(outdated.ip, informed.ip)
		moved.readvertise()
		informed.start()
		time.Sleep(time.Second)
		for p, want := range map[*virtualPOP]string{outdated: former, informed: moved.ip} {
			if seen, _ := p.db.POPs().Get(moved.name); seen.Addr.String() != want {
				t.Fatalf("%s lists the moved POP at %s, but the test needs %s", p.name, seen.Addr, want)
			}
		}
		m.net.HealAll()
		m.settle()

		// The POP can return to its former address.
		m.net.forwarded.Delete(former)
		moved.restartAt(former)
		m.settle()
	})
}

// Packets that report a POP's former process as alive arrive again and again after its restart.
func TestLateMessagesAreNoNameConflict(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		p, sender := m.pops[1], m.net.Host(m.newIP(public)).Transport(7946)
		late := m.net.record(func() {
			p.db.Replication().Membership.UpdateTags()
			time.Sleep(time.Second)
		})
		p.restartAt(p.ip)
		for range 5 {
			for _, packet := range late {
				_, err := sender.WriteTo(packet, p.ip+":7946")
				m.must(err)
			}
			time.Sleep(4 * time.Second)
		}
		m.settle()
	})
}

func TestSecondPOPOfANameEnds(t *testing.T) {
	needs.Slow(t)
	for name, c := range map[string]struct {
		first, second string
		copied        bool
	}{
		"a public copy":              {public, public, true},
		"a copy behind NAT":          {public, private, true},
		"a copy of a POP behind NAT": {private, public, true},
		"both behind NAT":            {private, private, true},
		"another key":                {public, public, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nearby, []string{public, c.first}, func(t *testing.T, m *virtualMesh) {
				first, second := m.pops[1], m.add(c.second)
				m.remove(second)
				second.name = first.name
				if c.copied {
					m.must(os.CopyFS(second.dir, os.DirFS(first.dir)))
					m.must(errors.Join(os.Chmod(second.dir+"/routing.db.key", 0o600), os.Chmod(second.dir+"/routing.db.keys", 0o600)))
				}
				second.expectNameConflict(15 * time.Second)
			})
		})
	}
}

// Two containers behind different NATs have the same name and the same private address, so neither can dial the other.
func TestSecondPOPOfANameAndAddressEnds(t *testing.T) {
	simulate(t, nearby, []string{public, private}, func(t *testing.T, m *virtualMesh) {
		first, second := m.pops[1], m.add(private)
		m.remove(second)
		second.name, second.advertise = first.name, first.ip
		second.expectNameConflict(conflictWindow)
	})
}

// expectNameConflict starts the POP. It must end, and the mesh must recover.
func (p *virtualPOP) expectNameConflict(within time.Duration) {
	p.start()
	time.Sleep(within)
	if err := p.end(); err == nil || !strings.Contains(err.Error(), "another live POP is called "+p.name) {
		p.mesh.t.Errorf("the second POP has ended with %v", err)
	}
	p.mesh.settle()
}

func TestNewAddressBehindNAT(t *testing.T) {
	simulate(t, nearby, []string{public, private}, func(t *testing.T, m *virtualMesh) {
		for range 3 {
			time.Sleep(10 * time.Second) // it learns that it is behind NAT
			m.pops[1].restartAt(m.newIP(private))
			m.settle()
		}
	})
}

// dropSeed lets the first POP leave.
func (m *virtualMesh) dropSeed() {
	seed := m.pops[0]
	m.must(seed.Leave(m.t.Context()))
	seed.stop()
	m.remove(seed)
	m.settle()
}

func TestLongPartitionHeals(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	simulateWithDay(t, virtualDay, nearby, []string{public, public, public, public, private}, func(t *testing.T, m *virtualMesh) {
		m.must(m.pops[1].create("second"))
		m.dropSeed()
		left, right := m.pops[0], m.pops[2]
		m.net.Partition(left.ip, m.pops[1].ip)
		m.must(errors.Join(left.delete("first"), right.delete("second"), left.create("left"), right.create("right")))
		time.Sleep(virtualDay + 3*time.Minute)
		for _, p := range m.pops {
			if peers, deletes := p.db.POPs().Names(), p.records().Tombstones; len(peers) != 1 || deletes > 0 {
				t.Fatalf("%s still expects %v, and keeps %d deletes", p.name, peers, deletes)
			}
		}
		key, err := left.Parts.Mesh.AddKey(t.Context(), newClusterKey())
		m.must(errors.Join(err, left.Parts.Mesh.UseKey(t.Context(), key.ID, true)))
		for _, p := range m.pops {
			p.restartAt(p.ip)
		}
		m.net.HealAll()
		m.settle()
	})
}

// The removed POP is cut off, keeps running, and looks for the others after the partition.
func TestRemovedPOPStaysOutAfterLongPartition(t *testing.T) {
	needs.Declare(t, needs.Time, oneSimulation)
	for name, remove := range map[string]func(p *virtualPOP, name string) error{
		"forgotten": func(p *virtualPOP, name string) error { return p.Parts.Mesh.Forget(p.mesh.t.Context(), name) },
		"expelled":  (*virtualPOP).expel,
	} {
		t.Run(name, func(t *testing.T) {
			simulateWithDay(t, virtualDay, nearby, []string{public, public, public, public}, func(t *testing.T, m *virtualMesh) {
				m.dropSeed()
				removed := m.pops[2]
				m.net.Partition(removed.ip)
				time.Sleep(virtualDay + time.Minute)
				m.must(remove(m.pops[0], removed.name))
				m.remove(removed)
				m.settle()
				m.net.HealAll()
				time.Sleep(time.Minute)
				m.must(m.check())
			})
		})
	}
}

func (p *virtualPOP) expel(name string) error {
	plan, err := p.Parts.Mesh.CutOff(p.mesh.t.Context(), []string{name})
	if err == nil {
		_, err = p.Parts.Mesh.Expel(p.mesh.t.Context(), plan)
	}
	return err
}

// Both sides of a partition add as many cluster keys as they may.
func TestManyClusterKeys(t *testing.T) {
	simulate(t, nearby, []string{public, public}, func(t *testing.T, m *virtualMesh) {
		a, b, ctx := m.pops[0], m.pops[1], t.Context()
		m.net.Partition(a.ip)
		oldest := a.fillKeyring()[0]
		b.fillKeyring()
		if err := a.Parts.Mesh.UseKey(ctx, oldest, false); !errors.Is(err, api.ErrConflict) {
			t.Errorf("use of a key that the peer lacks: %v", err)
		}
		m.net.HealAll()
		time.Sleep(5 * time.Second)
		b.stop()
		time.Sleep(20 * time.Second)
		if err := a.Parts.Mesh.RemoveKey(ctx, oldest, false); !errors.Is(err, api.ErrConflict) {
			t.Errorf("removal of a key while the peer is off: %v", err)
		}
		b.start()
		m.settle()
		if older := a.db.POPs().Below(protocol.Current); len(older) > 0 {
			t.Errorf("the keys have displaced the protocol of %v", older)
		}
		keys, err := b.Parts.Mesh.Keys(ctx)
		if len(keys) != 2*identity.MaxLive-1 {
			t.Fatalf("%d keys: %v", len(keys), err)
		}
		m.must(a.Parts.Mesh.UseKey(ctx, oldest, false))
		m.must(a.Parts.Mesh.RemoveKey(ctx, keys[0].ID, false))
		m.must(b.create("later"))
		m.settle()
	})
}

func (p *virtualPOP) fillKeyring() (added []string) {
	for range identity.MaxLive - 1 {
		key, err := p.Parts.Mesh.AddKey(p.mesh.t.Context(), newClusterKey())
		p.mesh.must(err)
		added = append(added, key.ID)
	}
	return added
}
