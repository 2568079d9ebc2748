package gossip

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/rs/zerolog"
)

// fleet has POPs with real stores. Most POPs that end are only an origin with a few writes, see passBy.
type fleet struct {
	t       *testing.T
	net     *memnet.Net
	random  *rand.Rand
	pops    []*diskPOP
	exists  map[string]bool // whether each backend must exist in the end
	made    int             // names
	repairs uint64          // comparisons that found a difference, in processes that have ended
}

type diskPOP struct {
	f              *fleet
	name, ip, path string
	side           int // of a partition
	life           sqlite.Life
	store          *sqlite.Store
	mesh           *Replicator
	isFull         atomic.Bool // its disk
	backup         []byte
	cancel         context.CancelFunc // nil while it is off
	done           sync.WaitGroup
}

// fillingStore stores nothing from peers while its disk is full.
type fillingStore struct {
	*sqlite.Store
	isFull *atomic.Bool
}

func (s fillingStore) Apply(ctx context.Context, peer string, d crdt.Delta) (crdt.Applied, error) {
	if s.isFull.Load() {
		return crdt.Applied{}, syscall.ENOSPC
	}
	return s.Store.Apply(ctx, peer, d)
}

func runFleet(t *testing.T, seed uint64, test func(*fleet)) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(memnet.Config{Seed: seed, Latency: 20 * time.Millisecond})
		f := &fleet{t: t, net: network, random: rand.New(rand.NewPCG(seed, 7)), exists: map[string]bool{}}
		defer network.Close()
		defer func() {
			for _, p := range f.pops {
				p.stop()
			}
		}()
		test(f)
	})
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) newName() string {
	f.made++
	return fmt.Sprintf("edge-%08x", uint32(f.made)*2654435761)
}

// add starts a POP with an empty disk on this side of a partition.
func (f *fleet) add(side int) *diskPOP {
	p := &diskPOP{f: f, name: f.newName(), side: side, path: filepath.Join(f.t.TempDir(), "routing.db")}
	p.ip, p.life.Node = fmt.Sprintf("10.%d.%d.%d", f.made>>16, f.made>>8&255, f.made&255), p.name
	f.pops = append(f.pops, p)
	p.start()
	return p
}

func (f *fleet) remove(p *diskPOP) {
	p.stop()
	f.pops = slices.DeleteFunc(f.pops, func(q *diskPOP) bool { return q == p })
}

// wire cuts the sides apart, and tells each POP of all others.
func (f *fleet) wire() {
	f.net.HealAll()
	var list []Peer
	for _, p := range f.pops {
		list = append(list, Peer{Node: p.name, Addr: p.ip + ":7947"})
		for _, q := range f.pops {
			if p.side < q.side {
				f.net.Cut(p.ip, q.ip)
			}
		}
	}
	for _, p := range f.running() {
		p.mesh.SetPeers(list)
	}
}

func (f *fleet) heal() {
	for _, p := range f.pops {
		p.side = 0
	}
	f.wire()
}

func (f *fleet) running() []*diskPOP {
	return slices.DeleteFunc(slices.Clone(f.pops), func(p *diskPOP) bool { return !p.isOn() })
}

func (p *diskPOP) isOn() bool { return p.cancel != nil }

func (p *diskPOP) start() {
	if p.isOn() {
		return
	}
	f := p.f
	ctx, cancel := context.WithCancel(f.t.Context())
	p.cancel = cancel
	var err error
	p.store, err = sqlite.Open(ctx, p.path)
	f.must(err)
	_, err = p.store.Replicate(ctx, sqlite.Replication{Life: p.life, Now: func() int64 { return time.Now().UnixMilli() },
		Save: func(l sqlite.Life) error { p.life = l; return nil }})
	f.must(err)
	log := zerolog.Nop()
	if *verbose {
		log = zerolog.New(os.Stdout).With().Timestamp().Str("node", p.name).Logger()
	}
	host := f.net.Host(p.ip)
	p.mesh, err = New(Config{Node: p.name, Nonce: fmt.Sprint(time.Now().UnixNano()), Credentials: credentials(f.t, p.name, clusterKey(f.t, "A")),
		Store: fillingStore{p.store, &p.isFull}, Tables: p.store.Tables, Dial: host.Dial, Gather: testGather}, log)
	f.must(err)
	ln, err := host.Listen(7947)
	f.must(err)
	f.wire()
	p.done.Go(func() { _ = p.mesh.Run(ctx) })
	p.done.Go(func() { _ = p.mesh.Serve(ctx, ln) })
}

func (p *diskPOP) stop() {
	if !p.isOn() {
		return
	}
	p.cancel()
	p.done.Wait()
	p.cancel = nil
	p.f.repairs += p.mesh.Stats().DigestsDiffer
	p.f.must(p.store.End(context.Background()))
	p.f.must(p.store.Close())
	time.Sleep(time.Millisecond) // for a later nonce
}

// readFile stops the POP, and returns its database.
func (p *diskPOP) readFile() []byte {
	p.stop()
	file, err := os.ReadFile(p.path)
	p.f.must(err)
	return file
}

// startWith starts the POP with another database.
func (p *diskPOP) startWith(file []byte) {
	p.stop()
	p.f.must(os.WriteFile(p.path, file, 0o600))
	p.start()
}

// edit stops the POP, and runs a statement on its database.
func (p *diskPOP) edit(statement string) {
	p.stop()
	db, err := sql.Open(sqlite.Driver, p.path)
	p.f.must(err)
	defer db.Close()
	_, err = db.Exec(statement)
	p.f.must(err)
}

func (p *diskPOP) publish() {
	d, err := p.store.Fold(p.f.t.Context())
	p.f.must(err)
	p.mesh.Publish(d)
	p.mesh.Replaced()
}

func (p *diskPOP) create(id string) { p.write(id, true) }
func (p *diskPOP) delete(id string) { p.write(id, false) }

func (p *diskPOP) write(id string, exists bool) {
	p.f.must(p.store.Write(p.f.t.Context(), func(tx *sqlite.Tx) (err error) {
		if exists {
			return tx.Put(sqlite.Backends, id, map[string]any{"weight": 1})
		}
		_, err = tx.Delete(sqlite.Backends, id)
		return err
	}))
	p.f.exists[id] = exists
	p.publish()
}

func (p *diskPOP) backends() (ids []string) {
	p.f.must(p.store.Write(p.f.t.Context(), func(tx *sqlite.Tx) (err error) {
		ids, err = tx.Keys(sqlite.Backends, "b")
		return err
	}))
	return ids
}

// passBy lets n POPs live and end beside p. Each writes and deletes its key, and about one in every adds a backend.
func (p *diskPOP) passBy(n, every int) {
	var all crdt.Delta
	for range n {
		name, now := p.f.newName(), crdt.At(time.Now().UnixMilli())
		r := crdttest.NewReplica(crdt.Origin{Node: name, Epoch: uint32(time.Now().Unix())})
		key := crdt.Key{Table: sqlite.PopKeys.Name, PK: crdt.PK(crdt.TextValue(name))}
		r.Write(key, now, map[string]crdt.Value{"public_key": crdt.TextValue("k")})
		if p.f.random.IntN(every) == 0 {
			r.Write(backend("b"+name), now, map[string]crdt.Value{"weight": crdt.IntValue(1)})
			p.f.exists["b"+name] = true
		}
		r.Delete(key, now)
		d, _ := r.Since(crdt.VersionVector{}, 1<<20)
		all.Ranges, all.Records = append(all.Ranges, d.Ranges...), append(all.Records, d.Records...)
	}
	p.receive(all)
}

// receive gives p writes of POPs that are not in the fleet.
func (p *diskPOP) receive(d crdt.Delta) {
	_, err := p.store.Apply(p.f.t.Context(), "", d)
	p.f.must(err)
	p.mesh.Replaced()
}

// collect purges deletes as if all POPs without a stream were dead.
func (p *diskPOP) collect() {
	confirmed, _ := p.mesh.Confirmed(p.f.t.Context(), nil)
	_, err := p.store.Collect(p.f.t.Context(), confirmed)
	p.f.must(err)
	p.mesh.Replaced()
}

// retire retires the selected origins, as far as the POPs with a stream have confirmed them.
func (p *diskPOP) retire(selects func(crdt.Origin) bool) {
	confirmed, _ := p.mesh.Confirmed(p.f.t.Context(), nil)
	maps.DeleteFunc(confirmed, func(o crdt.Origin, _ uint64) bool { return !selects(o) })
	_, err := p.store.Retire(p.f.t.Context(), confirmed)
	p.f.must(err)
	p.publish()
}

func anyOrigin(crdt.Origin) bool { return true }

func (f *fleet) hasEnded(o crdt.Origin) bool {
	return !slices.ContainsFunc(f.pops, func(p *diskPOP) bool { return p.name == o.Node && p.life.Epoch == o.Epoch })
}

// faults returns what keeps the running POPs from having the right rows and the same heads.
func (f *fleet) faults() (all []string) {
	running := f.running()
	for _, p := range running {
		ids := p.backends()
		for id, exists := range f.exists {
			if slices.Contains(ids, id) != exists {
				all = append(all, fmt.Sprintf("%s: %s must exist: %v", p.name, id, exists))
			}
		}
		if own, first := p.mesh.Heads(), running[0].mesh.Heads(); !maps.Equal(own, first) {
			all = append(all, fmt.Sprintf("%s lacks %v, and has %v more", p.name, own.Missing(first), first.Missing(own)))
		}
	}
	return all
}

// settle waits until there are no faults, and the POPs know each other's heads.
func (f *fleet) settle() {
	f.t.Helper()
	for began := time.Now(); ; time.Sleep(time.Second) {
		faults := f.faults()
		if len(faults) == 0 {
			time.Sleep(2 * time.Second)
			return
		}
		if time.Since(began) > 40*time.Second {
			f.t.Fatalf("%d faults: %.300q", len(faults), faults[:min(len(faults), 5)])
		}
	}
}

// expectNoRepairs waits for comparisons, which would bring back a row that one POP has kept.
func (f *fleet) expectNoRepairs() {
	f.t.Helper()
	f.settle()
	time.Sleep(2 * time.Minute)
	f.settle()
	repairs := f.repairs
	for _, p := range f.running() {
		repairs += p.mesh.Stats().DigestsDiffer
	}
	if repairs > 0 {
		f.t.Errorf("%d comparisons have found a difference", repairs)
	}
}
