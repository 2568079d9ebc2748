package gossip

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// Each test is a history that fails without one of the rules of retirements.

const damageLists = "UPDATE crdt_rows SET rec = zeroblob(40) WHERE tbl = (SELECT id FROM crdt_names WHERE name = 'retired_origins')"

// withOldDisk returns a POP that has purged the delete of a row and retired all its writers. old is off, and still has the row.
func (f *fleet) withOldDisk() (p, old *diskPOP) {
	p, old, writer := f.add(0), f.add(0), f.add(0)
	p.create("b-stays")
	writer.create("b-deleted")
	f.settle()
	old.stop()
	writer.delete("b-deleted")
	f.settle()
	f.remove(writer)
	f.settle()
	p.collect()
	p.retire(f.hasEnded)
	return p, old
}

func TestDeletedRowOfARetiredWriterStaysDeleted(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		p, old := f.withOldDisk()
		old.side = 1
		old.start()
		old.passBy(2, 1)
		old.collect()
		old.retire(func(o crdt.Origin) bool { return f.hasEnded(o) && p.mesh.Heads()[o] == 0 }) // so each sends a snapshot
		f.heal()
		f.expectNoRepairs()
	})
}

func TestPOPJoinsAfterARetirement(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		first := f.add(0)
		first.passBy(20, 1)
		f.settle()
		first.retire(f.hasEnded)
		f.add(0)
		f.settle()
		f.remove(first)
		f.add(0)
		f.expectNoRepairs()
	})
}

func TestConnectedPOPsFollowARetirementWithoutASnapshot(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		first, _, _ := f.add(0), f.add(0), f.add(0)
		for range 2 {
			first.passBy(20, 2)
			f.settle()
			for _, p := range f.pops {
				p.collect()
			}
			first.retire(f.hasEnded)
			f.settle()
		}
		for _, p := range f.pops {
			if heads, snapshots := p.mesh.Heads(), p.mesh.Stats().Snapshots; len(heads) != 2 || snapshots > 0 {
				t.Errorf("%s has sent %d snapshots, and has the heads %v", p.name, snapshots, heads)
			}
		}
	})
}

// TestLivePOPsAreRetired: each of them keeps its own head, and seems to need a snapshot from the other.
func TestLivePOPsAreRetired(t *testing.T) {
	needs.Slow(t)
	runFleet(t, *seed, func(f *fleet) {
		a, b, c := f.add(0), f.add(0), f.add(0)
		a.create("b1")
		b.create("b2")
		f.settle()
		c.retire(anyOrigin)
		time.Sleep(100 * time.Millisecond) // for the list to arrive
		f.remove(c)
		f.expectNoRepairs()
	})
}

// TestRetiredOriginWritesAgain: one POP has purged the tombstone while the origin was retired, and another has kept it.
func TestRetiredOriginWritesAgain(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		a, _ := f.add(0), f.add(0)
		writer, now := crdttest.NewReplica(crdt.Origin{Node: "writer", Epoch: 1}), crdt.At(time.Now().UnixMilli())
		a.receive(writer.Write(backend("b1"), now, map[string]crdt.Value{"weight": crdt.IntValue(1)}))
		a.receive(writer.Delete(backend("b1"), now))
		f.settle()
		a.retire(anyOrigin)
		f.settle()
		a.collect()
		a.receive(writer.Write(backend("b2"), now, map[string]crdt.Value{"weight": crdt.IntValue(1)}))
		f.exists["b1"], f.exists["b2"] = false, true
		f.expectNoRepairs()
	})
}

// TestOriginIsRetiredOnOneSideAndWritesOnTheOther: the snapshot takes a tombstone from b, which c keeps.
func TestOriginIsRetiredOnOneSideAndWritesOnTheOther(t *testing.T) {
	needs.Slow(t)
	runFleet(t, *seed, func(f *fleet) {
		a, b, c, writer := f.add(0), f.add(0), f.add(0), f.add(0)
		writer.create("b1")
		writer.delete("b1")
		f.settle()
		a.stop()
		writer.create("b2")
		f.settle()
		f.remove(writer)
		c.stop()
		a.side = 1
		a.start()
		synctest.Wait()
		a.retire(anyOrigin)
		synctest.Wait()
		a.collect()
		f.heal()
		f.settle()
		f.remove(a)
		c.side = 1
		c.start()
		c.takeListsFrom(b)
		f.heal()
		f.expectNoRepairs()
	})
}

// takeListsFrom gives p the writes of a peer that it lacks, without a snapshot, as if they had been pushed.
func (p *diskPOP) takeListsFrom(peer *diskPOP) {
	ctx := p.f.t.Context()
	own, err := p.store.Heads(ctx)
	p.f.must(err)
	d, _, err := peer.store.Since(ctx, own, 1<<20)
	p.f.must(err)
	d.Declared = map[string]bool{retirement.Table: true}
	p.receive(d)
}

// TestImageOfARetiredOrigin starts a POP from an old image of its whole disk. It must not use a sequence number again.
func TestImageOfARetiredOrigin(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		a, b := f.add(0), f.add(0)
		b.create("b1")
		image, life := b.readFile(), b.life
		b.start()
		b.create("b2")
		f.settle()
		b.stop()
		a.delete("b2")
		f.settle()
		a.collect()
		a.retire(anyOrigin)
		b.life = life
		b.startWith(image)
		<-b.mesh.Synced()
		b.create("b3")
		f.expectNoRepairs()
	})
}

// TestSnapshotOfARestoredPOP restores a backup without the keys of POPs. Its snapshot must not remove them elsewhere.
func TestSnapshotOfARestoredPOP(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		ctx, a, b := f.t.Context(), f.add(0), f.add(0)
		f.must(a.store.Write(ctx, func(tx *sqlite.Tx) error { return tx.Put(sqlite.PopKeys, a.name, map[string]any{"public_key": "k"}) }))
		a.publish()
		a.passBy(3, 1)
		f.settle()
		b.collect()
		b.stop()
		f.settle()
		a.retire(f.hasEnded)
		f.must(sqlite.KeepPOPKeys(ctx, b.path, b.path+".none"))
		b.isFull.Store(true) // so it does not learn of the retirement
		b.start()
		time.Sleep(time.Minute)
		if b.mesh.Stats().Snapshots == 0 {
			t.Error("the restored POP has sent no snapshot")
		}
		b.isFull.Store(false)
		f.settle()
		if n := a.mesh.Stats().Purged; n > 0 {
			t.Errorf("%d rows were purged", n)
		}
	})
}

func TestDamagedListComesBackFromAPeer(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		p, old := f.withOldDisk()
		healthy := f.add(0)
		f.settle()
		healthy.stop()
		p.edit(damageLists)
		p.start()
		old.start()
		old.create("b-late")
		time.Sleep(time.Minute)
		if err := p.store.CanRetire(t.Context()); err == nil {
			t.Error("the POP goes on retiring with a damaged list")
		}
		if why := p.mesh.Unable(); why != "" {
			t.Errorf("an old disk keeps the POP from being ready: %s", why)
		}
		for _, id := range p.backends() {
			if !f.exists[id] {
				t.Errorf("%s has come back while the list was damaged", id)
			}
		}
		healthy.start()
		f.settle()
		f.must(p.store.CanRetire(t.Context()))
	})
}

func TestPOPJoinsAlthoughTheOnlyListIsDamaged(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		p := f.add(0)
		p.passBy(20, 1)
		f.settle()
		p.retire(f.hasEnded)
		p.edit(damageLists)
		p.start()
		f.add(0).create("b-new")
		f.settle()
	})
}

// TestAgedMeshIsAsQuietAsAFreshOne also shows that a new POP gets few bytes for each ended one.
func TestAgedMeshIsAsQuietAsAFreshOne(t *testing.T) {
	needs.Slow(t)
	const ended = 4000
	measure := func(rounds int) (toJoin, idle uint64) {
		runFleet(t, *seed, func(f *fleet) {
			a := f.add(0)
			a.create("b1")
			for range rounds {
				a.passBy(200, 1<<30)
				f.settle()
				a.collect()
				a.retire(f.hasEnded)
			}
			b := f.add(0)
			f.settle()
			toJoin = b.mesh.Peers()[0].BytesIn
			time.Sleep(5 * time.Minute)
			idle = b.mesh.Peers()[0].BytesIn - toJoin
			if markers := retirement.Markers(b.mesh.Heads()); len(markers) != min(rounds, 1) {
				t.Errorf("after %d retirements, the markers are %v", rounds, markers)
			}
		})
		return toJoin, idle
	}
	freshJoin, freshIdle := measure(0)
	agedJoin, agedIdle := measure(ended / 200)
	if agedIdle > 2*freshIdle || agedJoin-freshJoin > 16*ended {
		t.Errorf("idle bytes: %d and %d; to join: %d and %d", freshIdle, agedIdle, freshJoin, agedJoin)
	}
}

// TestStreamOutlastsThePOPsWhoseWritesItForwards: the limit for a peer's origins counts only those that it still has.
func TestStreamOutlastsThePOPsWhoseWritesItForwards(t *testing.T) {
	bubble(t, memnet.Config{Latency: region}, "a b", nil, func(t *testing.T, l *lab) {
		a := l.pops["a"]
		a.start()
		b := connectAsB(l, validHello())
		for round := range 4 {
			var forwarded crdt.Delta
			retired := crdt.VersionVector{}
			for i := range maxHeads / 3 {
				o := crdt.Origin{Node: fmt.Sprint(round, "-", i)}
				forwarded.Ranges, retired[o] = append(forwarded.Ranges, crdt.Range{Origin: o, From: 1, To: 2}), 0
			}
			b.send(appendFrame(nil, kindDelta, deltaFrame{delta: forwarded}.append))
			b.send(appendFrame(nil, kindHeads, headsFrame{heads: retired}.append))
		}
		time.Sleep(time.Second)
		if stats := a.mesh.Stats(); stats.Garbage > 0 || l.connected() != 1 {
			t.Errorf("the stream has ended: %+v", stats)
		}
	})
}

func TestComparisonRevivesNoRowWhileAListIsDamaged(t *testing.T) {
	runFleet(t, *seed, func(f *fleet) {
		p, old := f.add(0), f.add(0)
		p.create("b1")
		f.settle()
		old.stop()
		deleting := f.add(0)
		f.settle()
		deleting.delete("b1")
		f.settle()
		f.remove(deleting)
		f.settle()
		p.collect()
		p.retire(f.hasEnded)
		p.edit(damageLists)
		p.start()
		old.start()
		time.Sleep(3 * time.Minute)
		if ids := p.backends(); len(ids) > 0 || p.mesh.Stats().DigestsDiffer == 0 {
			t.Errorf("the backends are %v, after %+v", ids, p.mesh.Stats())
		}
	})
}
