package affinity

import (
	"cmp"
	"hash/maphash"
	"math"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// ClientKey identifies the connections that go to the same backend: those of one client address
// (for IPv6 its /64, which is what a household or host has) with one app.
type ClientKey struct {
	App    string
	Client netip.Addr
}

// KeyOf returns the ClientKey of a client.
func KeyOf(app string, client netip.Addr) ClientKey {
	client = client.Unmap().WithZone("")
	if client.Is6() {
		b := client.As16()
		clear(b[8:])
		client = netip.AddrFrom16(b)
	}
	return ClientKey{App: app, Client: client}
}

const addressShards = 64

// bindingsPerKey gives the limit of the affinity keys, which every POP holds, from that of the bindings.
const bindingsPerKey = 4

// Addresses keeps bindings in memory. They expire some time after the client's last
// connection. If there are too many, a new one replaces the oldest of a small sample.
// It is safe for concurrent use.
type Addresses struct {
	seed        maphash.Seed
	maxPerShard int    // bindings
	usedShards  uint64 // fewer than addressShards if few bindings are allowed
	ttl         atomic.Int64
	apps        atomic.Pointer[map[string]time.Duration] // apps with their own TTL
	shards      [addressShards]addressShard
	keys        *Table
}

type addressShard struct {
	mu       sync.Mutex
	bindings map[ClientKey]addressBinding
	_        [40]byte // gives each shard its own cache line
}

type addressBinding struct {
	backend  string
	lastSeen int64 // unix ns of the client's last connection
	lost     *loss // may be nil
}

// NewAddresses returns a table that keeps at most limit bindings (0: 1,048,576), each for ttl
// after the client's last connection. A ttl of 0 keeps none.
func NewAddresses(ttl time.Duration, limit int) *Addresses {
	if limit <= 0 {
		limit = 1 << 20
	}
	used := min(limit, addressShards)
	a := &Addresses{seed: maphash.MakeSeed(), maxPerShard: limit / used, usedShards: uint64(used)}
	a.apps.Store(&map[string]time.Duration{})
	a.SetTTL(ttl)
	a.keys = NewTable(limit/bindingsPerKey, appTTLs{a})
	return a
}

// Keys returns the bindings of the option affinity_key, for the POP that shares them. They have the same TTLs, and
// count in Len and Sweep.
func (a *Addresses) Keys() *Table { return a.keys }

// UnboundService is a service without a TTL, so that its keys are neither stored nor shared.
const UnboundService = "\x00"

// appTTLs implements TTLs.
type appTTLs struct{ addresses *Addresses }

func (t appTTLs) TTLOf(app string) time.Duration {
	if app == UnboundService {
		return 0
	}
	return time.Duration(t.addresses.ttlOf(app))
}

// SetTTL changes how long bindings last, including existing ones.
func (a *Addresses) SetTTL(ttl time.Duration) { a.ttl.Store(int64(ttl)) }

// SetAppTTLs sets the apps whose bindings last differently. A TTL of 0 keeps none.
func (a *Addresses) SetAppTTLs(ttls map[string]time.Duration) { a.apps.Store(&ttls) }

// ShortestTTL returns the shortest TTL above 0, or the longest possible time if there is none.
func (a *Addresses) ShortestTTL() time.Duration {
	shortest := time.Duration(cmp.Or(a.ttl.Load(), math.MaxInt64))
	for _, ttl := range *a.apps.Load() {
		if ttl > 0 {
			shortest = min(shortest, ttl)
		}
	}
	return shortest
}

func (a *Addresses) ttlOf(app string) int64 {
	if apps := *a.apps.Load(); len(apps) > 0 {
		if ttl, ok := apps[app]; ok {
			return int64(ttl)
		}
	}
	return a.ttl.Load()
}

func (a *Addresses) shard(k ClientKey) *addressShard {
	return &a.shards[maphash.Comparable(a.seed, k)%a.usedShards]
}

// Get implements Bindings.
func (a *Addresses) Get(k ClientKey, now time.Time) (string, bool) {
	ttl := a.ttlOf(k.App)
	if ttl <= 0 {
		return "", false
	}
	s := a.shard(k)
	s.mu.Lock()
	b, ok := s.bindings[k]
	s.mu.Unlock()
	if !ok || now.UnixNano()-b.lastSeen >= ttl {
		return "", false
	}
	return b.backend, true
}

// Put implements Bindings.
func (a *Addresses) Put(k ClientKey, backend string, now time.Time) { a.Move(k, backend, true, now) }

// Move is Put, but replaces another backend only if mayMove is set. It returns that backend, unless the key has
// returned to the one that it had lost.
func (a *Addresses) Move(k ClientKey, backend string, mayMove bool, now time.Time) (left string) {
	ttl := a.ttlOf(k.App)
	if ttl <= 0 {
		return ""
	}
	s := a.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bindings == nil {
		s.bindings = make(map[ClientKey]addressBinding)
	}
	old, exists := s.bindings[k]
	if !exists && len(s.bindings) >= a.maxPerShard {
		s.evictLocked()
	}
	b := addressBinding{backend: backend, lastSeen: now.UnixNano()}
	switch {
	case !exists || b.lastSeen-old.lastSeen >= ttl:
	case old.backend == backend: // now is when a request began, which can be before the last renewal
		b.lastSeen, b.lost = max(b.lastSeen, old.lastSeen), old.lost
	case !mayMove:
		return ""
	case old.lost == nil || old.lost.backend != backend:
		left, b.lost = old.backend, old.lost
	}
	s.bindings[k] = b
	return left
}

// Renew extends the binding of the key only if it leads to this backend, so that an old connection undoes no move.
func (a *Addresses) Renew(k ClientKey, backend string, now time.Time) {
	s := a.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.bindings[k]; ok && b.backend == backend {
		b.lastSeen = max(b.lastSeen, now.UnixNano())
		s.bindings[k] = b
	}
}

// evictLocked deletes the oldest of eight entries. Go's map iteration starts at a random
// place, which makes them a sample.
func (s *addressShard) evictLocked() {
	var oldest ClientKey
	var last int64
	looked := 0
	for k, b := range s.bindings {
		if looked == 0 || b.lastSeen < last {
			oldest, last = k, b.lastSeen
		}
		looked++
		if looked == 8 {
			break
		}
	}
	delete(s.bindings, oldest)
}

// Len implements Bindings. Expired bindings count until Sweep.
func (a *Addresses) Len() int {
	n := a.keys.Len()
	for i := range a.shards {
		s := &a.shards[i]
		s.mu.Lock()
		n += len(s.bindings)
		s.mu.Unlock()
	}
	return n
}

// Each calls fn for every binding, with the time of the client's last connection. It may miss
// bindings that are added meanwhile. It holds no lock during fn.
func (a *Addresses) Each(fn func(k ClientKey, backend string, last time.Time)) {
	type pair struct {
		ClientKey
		addressBinding
	}
	var some []pair
	for i := range a.shards {
		s := &a.shards[i]
		some = some[:0]
		s.mu.Lock()
		for k, b := range s.bindings {
			some = append(some, pair{k, b})
		}
		s.mu.Unlock()
		for _, p := range some {
			fn(p.ClientKey, p.backend, time.Unix(0, p.lastSeen))
		}
	}
}

// Sweep deletes expired bindings.
func (a *Addresses) Sweep(now time.Time) {
	a.keys.Sweep(now)
	for i := range a.shards {
		s := &a.shards[i]
		s.mu.Lock()
		for k, b := range s.bindings {
			if now.UnixNano()-b.lastSeen >= a.ttlOf(k.App) {
				delete(s.bindings, k)
			}
		}
		s.mu.Unlock()
	}
}

// loss is the first backend that an address has lost, so that a rolling restart can end with the old distribution.
// The next loss replaces one that is still away, because a deploy may have removed it.
type loss struct {
	backend string
	at      time.Time
}

// Lost returns the backend to which the key can return and the time of its loss, or "".
func (a *Addresses) Lost(k ClientKey, now time.Time) (backend string, at time.Time) {
	s := a.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.bindings[k].lost; l != nil && now.Sub(l.at) < LostCookieTTL {
		return l.backend, l.at
	}
	return "", time.Time{}
}

// SetLost sets the result of Lost. The key forgets it when its binding expires or leads to that backend.
func (a *Addresses) SetLost(k ClientKey, backend string, at time.Time) {
	s := a.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.bindings[k]; ok && b.backend != backend {
		b.lost = &loss{backend, at}
		s.bindings[k] = b
	}
}
