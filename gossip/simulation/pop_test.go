package simulation

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/rs/zerolog"
)

// pop is one POP: its files, which stay when it restarts, and its current incarnation. It connects
// the parts as node/mesh.go does. Keep the two alike.
type pop struct {
	sim       *simulation
	name, ip  string
	join      []string
	clockSkew time.Duration // of its clock, ahead of real time
	nodeKey   *identity.Node
	store     *store
	snapshot  string
	failures  failureCounter

	keySlot    chan struct{}    // size 1: taken while keys change. No mutex: virtual time would stop while a goroutine waits for it
	keyring    identity.Keyring // of a stopped POP, as in its file
	knownPeers struct {
		sync.Mutex
		addrs map[string]string
	}

	writeMu sync.Mutex // held during a local write, so that writes are published in order
	current atomic.Pointer[incarnation]
}

// incarnation is one run of a POP, from start to stop.
type incarnation struct {
	*pop
	nonce      string
	creds      *identity.Credentials
	pool       *membership.Pool
	replicator *gossip.Replicator
	knownKeys  knownKeys
	startedAt  time.Time
	cancel     context.CancelFunc
	goroutines sync.WaitGroup
}

// failureCounter is a log writer that counts how often the POP has listed a member as failed.
type failureCounter struct {
	count     atomic.Int64
	console   *zerolog.ConsoleWriter
	consoleMu sync.Mutex
}

func (t *failureCounter) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(`"status":"failed"`)) {
		t.count.Add(1)
	}
	if t.console != nil {
		t.consoleMu.Lock()
		defer t.consoleMu.Unlock()
		return t.console.Write(b)
	}
	return len(b), nil
}

// start starts the POP and returns when its sockets are bound.
func (p *pop) start() {
	t := p.sim.t
	t.Helper()
	inc := &incarnation{pop: p, startedAt: time.Now(), nonce: fmt.Sprintf("%016x%s", time.Now().Add(p.clockSkew).UnixNano(), p.name)}
	inc.knownKeys = knownKeys{store: p.store, write: inc.writeRow, wakeup: make(chan struct{}, 1), pending: map[string]string{}}
	p.store.now = inc.now
	host := p.sim.net.Host(p.ip)
	log := zerolog.New(&p.failures).Level(zerolog.InfoLevel).With().Str("node", p.name).Timestamp().Logger()
	var err error
	check := func(what string) {
		if err != nil {
			t.Fatalf("%s: %s: %v", p.name, what, err)
		}
	}
	inc.creds, err = identity.NewCredentials(p.name, p.nodeKey, p.keyring)
	check("credentials")
	inc.replicator, err = gossip.New(gossip.Config{
		Node: p.name, Nonce: inc.nonce, Credentials: inc.creds, Store: p.store, Dial: host.Dial, Rand: p.sim.randomFloat,
		Now:     func() time.Time { return time.Now().Add(p.clockSkew) },
		Keyring: func() []byte { return inc.creds.Keyring().Encode() }, MergeKeyring: inc.mergeKeys,
		Admit:    inc.knownKeys.admit,
		Conflict: func(c gossip.Conflict) { p.sim.conflicts.Add(1) },
	}, log.With().Str("component", "mesh").Logger())
	check("streams")
	listener, err := host.Listen(7947)
	check("listen")
	inc.pool, err = membership.New(membership.Config{
		Node: p.name, Transport: host.Transport(7946), Join: p.join, Keys: inc.gossipKeys(), Tags: inc.tags(), Snapshot: p.snapshot,
	}, log)
	check("membership")

	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	inc.cancel = cancel
	run := func(what string, f func() error) {
		inc.goroutines.Go(func() {
			if err := f(); err != nil {
				t.Errorf("%s: %s: %v", p.name, what, err)
			}
		})
	}
	run("membership", func() error { return inc.pool.Run(ctx) })
	<-inc.pool.Started()
	inc.replicator.SetPeers(p.peers())
	p.current.Store(inc)
	run("streams", func() error { return inc.replicator.Run(ctx) })
	run("front", func() error { return inc.replicator.Serve(ctx, listener) })
	inc.goroutines.Go(func() { inc.updatePeers(ctx) })
	inc.goroutines.Go(func() { inc.releaseQuarantine(ctx) })
	inc.goroutines.Go(func() { inc.knownKeys.writePending(ctx) })
}

// stop stops the POP if it runs, as SIGTERM does. The others list it as failed.
func (p *pop) stop() {
	if inc := p.current.Swap(nil); inc != nil {
		inc.cancel()
		inc.goroutines.Wait()
		p.keyring = inc.creds.Keyring()
	}
}

// now returns mesh time as this POP sees it, in milliseconds since 1970.
func (inc *incarnation) now() int64 {
	return time.Now().Add(inc.clockSkew + inc.replicator.Offset()).UnixMilli()
}

func (inc *incarnation) tags() map[string]string {
	var ids []string
	for _, k := range inc.creds.Keyring().Live() {
		ids = append(ids, k.ID())
	}
	return map[string]string{"role": "edgeproxy", "region": "sa", membership.NonceTag: inc.nonce, "sync": "7947", "keys": strings.Join(ids, ",")}
}

// syncAddr returns the address for record streams, or false if the member is not a POP.
func syncAddr(m membership.Member) (string, bool) {
	port, err := strconv.ParseUint(m.Tags["sync"], 10, 16)
	if m.Tags["role"] != "edgeproxy" || err != nil || !m.Addr.IsValid() {
		return "", false
	}
	return netip.AddrPortFrom(m.Addr.Addr().Unmap(), uint16(port)).String(), true
}

// updatePeers passes the current members to the known peers and the replicator, until ctx ends.
func (inc *incarnation) updatePeers(ctx context.Context) {
	for {
		inc.updateKnownPeers(inc.pool.Members())
		inc.replicator.SetPeers(inc.peers())
		select {
		case <-ctx.Done():
			return
		case <-inc.pool.Conflicts():
			inc.sim.conflicts.Add(1)
		case <-inc.pool.Changed():
		case <-time.After(10 * time.Second):
		}
	}
}

func (p *pop) updateKnownPeers(members []membership.Member) {
	p.knownPeers.Lock()
	defer p.knownPeers.Unlock()
	for _, m := range members {
		addr, isPOP := syncAddr(m)
		switch {
		case m.Self || !isPOP:
		case m.Status == membership.StatusLeft:
			delete(p.knownPeers.addrs, m.Name)
		case m.Status == membership.StatusAlive:
			p.knownPeers.addrs[m.Name] = addr
		}
	}
}

func (p *pop) peers() (all []gossip.Peer) {
	p.knownPeers.Lock()
	defer p.knownPeers.Unlock()
	for _, name := range slices.Sorted(maps.Keys(p.knownPeers.addrs)) {
		all = append(all, gossip.Peer{Node: name, Addr: p.knownPeers.addrs[name]})
	}
	return all
}

// releaseQuarantine releases records from the quarantine when they are due, until ctx ends.
func (inc *incarnation) releaseQuarantine(ctx context.Context) {
	ticker := time.NewTicker(500 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			inc.store.releaseDue()
		}
	}
}

func (inc *incarnation) gossipKeys() (keys [][]byte) {
	for _, k := range inc.creds.Keyring().Live() {
		keys = append(keys, k.Gossip())
	}
	return keys
}

func (inc *incarnation) mergeKeys(document []byte) error {
	remote, err := identity.DecodeKeyring(document)
	if err != nil {
		return err
	}
	return inc.changeKeys(func(local identity.Keyring) (identity.Keyring, error) { return local.Merge(remote), nil })
}

// changeKeys changes the keyring, and passes it to the membership and the replicator. It does
// nothing if change returns an error or the same keyring.
func (inc *incarnation) changeKeys(change func(identity.Keyring) (identity.Keyring, error)) error {
	inc.keySlot <- struct{}{}
	defer func() { <-inc.keySlot }()
	before := inc.creds.Keyring()
	after, err := change(before)
	if err != nil || after.Equal(before) {
		return err
	}
	err = errors.Join(inc.creds.SetKeyring(after), inc.pool.SetKeys(inc.gossipKeys()), inc.pool.SetTags(inc.tags()))
	inc.replicator.KeyringChanged()
	return err
}

func (p *pop) keys() identity.Keyring {
	if inc := p.current.Load(); inc != nil {
		return inc.creds.Keyring()
	}
	return p.keyring
}

// withoutKey returns the names of live members whose tags do not list the key.
func (p *pop) withoutKey(id string) (names []string) {
	for _, m := range p.current.Load().pool.Members() {
		if m.Status == membership.StatusAlive && !slices.Contains(strings.Split(m.Tags["keys"], ","), id) {
			names = append(names, m.Name)
		}
	}
	return names
}

// writeRow writes a row locally and publishes it.
func (inc *incarnation) writeRow(key crdt.Key, column string, v crdt.Value) crdt.Record {
	inc.writeMu.Lock()
	defer inc.writeMu.Unlock()
	d := inc.store.write(key, column, v)
	inc.replicator.Publish(d)
	return d.Records[0]
}

func backend(id string) crdt.Key {
	return crdt.Key{Table: "backends", PK: crdt.PK(crdt.TextValue(id))}
}

// write sets a backend's weight and returns the timestamp of the write.
func (p *pop) write(id string, weight int) crdt.Stamp {
	return p.current.Load().writeRow(backend(id), "weight", crdt.IntValue(int64(weight))).Cell("weight").Stamp
}

// cell returns the weight of a backend, or a zero Cell if there is no such row.
func (p *pop) cell(id string) crdt.Cell {
	rec, _ := p.store.get(backend(id))
	return rec.Cell("weight")
}

// commitTime is how long a local write takes until it has a timestamp: a transaction and Fold.
const commitTime = 10 * time.Millisecond

// knownKeys has the keys with which POPs were first seen, as in gossip/peers.
type knownKeys struct {
	store  *store
	write  func(crdt.Key, string, crdt.Value) crdt.Record
	wakeup chan struct{} // size 1

	mu      sync.Mutex
	pending map[string]string
}

func knownKeyRow(node string) crdt.Key {
	return crdt.Key{Table: "pop_keys", PK: crdt.PK(crdt.TextValue(node))}
}

func (k *knownKeys) get(node string) (string, bool) {
	rec, ok := k.store.get(knownKeyRow(node))
	if !ok {
		return "", false
	}
	key, ok := rec.Cell("public_key").Value.Any().(string)
	return key, ok
}

// admit returns an error if the POP has another key than when it was first seen. It stores the key
// of a new POP.
func (k *knownKeys) admit(h gossip.Hello) error {
	key := base64.RawStdEncoding.EncodeToString(h.Key)
	k.mu.Lock()
	defer k.mu.Unlock()
	first, ok := k.get(h.Node)
	if !ok {
		first, ok = k.pending[h.Node]
	}
	if ok && first != key {
		return fmt.Errorf("%s has another key than the POP that was first seen under this name", h.Node)
	}
	if !ok {
		k.pending[h.Node] = key
		select {
		case k.wakeup <- struct{}{}:
		default:
		}
	}
	return nil
}

func (k *knownKeys) writePending(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.wakeup:
		}
		time.Sleep(commitTime)
		k.mu.Lock()
		pending := maps.Clone(k.pending)
		clear(k.pending)
		k.mu.Unlock()
		for node, key := range pending {
			if _, ok := k.get(node); !ok {
				k.write(knownKeyRow(node), "public_key", crdt.TextValue(key))
			}
		}
	}
}

// status returns one line about the POP, for tests that fail.
func (p *pop) status() string {
	heads, sum, rows, held := p.store.summary()
	line := fmt.Sprintf("%s: %d rows (%s), %d held, heads %v", p.name, rows, sum.String()[:8], held, heads)
	inc := p.current.Load()
	if inc == nil {
		return line + ", off"
	}
	line += fmt.Sprintf(", mesh time %v off its clock; members", inc.replicator.Offset())
	for _, m := range inc.pool.Members() {
		line += " " + m.Name + "=" + m.Status
	}
	line += "; streams"
	for _, s := range inc.replicator.Peers() {
		switch {
		case s.Connected:
			line += " " + s.Node
		default:
			line += fmt.Sprintf(" %s(none for %v: %s)", s.Node, time.Since(s.Since).Round(time.Millisecond), s.Err)
		}
	}
	if why := inc.pool.Waiting(); why != "" {
		line += "; waits: " + why
	}
	return line + fmt.Sprintf("; %+v", inc.replicator.Stats())
}
