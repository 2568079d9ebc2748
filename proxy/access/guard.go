package access

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// A Guard decides which clients may connect. It checks lists of prefixes, how many
// connections a client has open, and how fast it opens new ones.
//
//	g := access.NewGuard(time.Now())
//	g.Set(access.Limits{Deny: blocked, Connections: 100, Rate: 20})
//	admission, verdict := g.Admit(addr, time.Now())
//	if verdict == access.Admitted {
//		defer g.Leave(addr, admission)
//	}
//
// A client is a prefix: by default a single IPv4 address, but a whole IPv6 /64, because anyone with
// one address of a /64 can use all of them. The rate is limited by GCRA (ITU-T I.371): each client
// has a bucket with one second's worth of connections that refills steadily. Refused connections
// take nothing from it. Memory is bounded: connections are counted only while they are open, and
// buckets are kept for about 65,536 clients, those with the emptiest ones. A Guard is safe for
// concurrent use. Without rules, a check costs one atomic load.

// Limits are the limits for clients. The zero value admits every client.
type Limits struct {
	// The longest prefix that contains the client's address decides. If it is in both lists, the
	// client is denied. If Allow is not empty, clients in neither list are denied too.
	Allow, Deny []netip.Prefix

	Connections        int     // that one client may have open; 0 means no limit
	Rate               float64 // new connections per second and client; as many, but at least one, may come at once; 0 means no limit
	IPv4Bits, IPv6Bits int     // prefix length that makes a client; 0 means 32 and 64
}

// Verdict is the result of a check: Admitted, or the reason why the client may not connect.
type Verdict uint8

const (
	Admitted Verdict = iota
	Denied           // by Allow and Deny
	TooMany          // the client has Connections open
	TooFast          // the client exceeds Rate
)

// Admission records for Leave what Admit has counted. It is the length of the client's prefix plus
// one, or 0 if the connection does not count.
type Admission uint8

// Guard applies Limits to clients. Create it with NewGuard.
type Guard struct {
	rules  atomic.Pointer[rules] // nil if there are no rules
	start  time.Time
	seed   maphash.Seed
	shards [shardCount]shard
}

const (
	shardCount    = 64
	setsPerShard  = 256
	bucketsPerSet = 4
)

// client is the first address of a client's prefix. IPv4 addresses are mapped to IPv6.
type client [16]byte

type shard struct {
	mu          sync.Mutex
	connections map[client]int32
	buckets     []bucket // setsPerShard × bucketsPerSet; nil until a rule limits the rate
	_           [16]byte // fills the cache line
}

// bucket is the state of the GCRA for one client. The zero value is a full bucket.
type bucket struct {
	client client
	fullAt time.Duration // since Guard.start; GCRA's theoretical arrival time
}

// NewGuard returns a Guard without rules. now must not be after any time that is passed to Admit.
func NewGuard(now time.Time) *Guard {
	g := &Guard{start: now, seed: maphash.MakeSeed()}
	for i := range g.shards {
		g.shards[i].connections = map[client]int32{}
	}
	return g
}

// Set replaces the rules. Connections that are open stay open. They count towards the new limit if
// there was one on connections when they were admitted.
func (g *Guard) Set(r Limits) {
	compiled := compileRules(r)
	if compiled != nil && compiled.interval > 0 {
		for i := range g.shards {
			s := &g.shards[i]
			s.mu.Lock()
			if s.buckets == nil {
				s.buckets = make([]bucket, setsPerShard*bucketsPerSet)
			}
			s.mu.Unlock()
		}
	}
	g.rules.Store(compiled)
}

// Denies reports whether Allow and Deny exclude a client. It does not check the limits.
func (g *Guard) Denies(addr netip.Addr) bool {
	r := g.rules.Load()
	return r != nil && r.denies(addr.Unmap().WithZone(""))
}

// Admit checks whether a client may connect now. If so, it counts the connection for both limits.
// For each admitted connection, the caller must call Leave once, with the same address and the
// returned Admission.
func (g *Guard) Admit(addr netip.Addr, now time.Time) (Admission, Verdict) {
	r := g.rules.Load()
	if r == nil {
		return 0, Admitted
	}
	addr = addr.Unmap().WithZone("")
	if r.denies(addr) {
		return 0, Denied
	}
	if r.maxConnections == 0 && r.interval == 0 {
		return 0, Admitted
	}
	bits := r.clientBits(addr)
	c := clientOf(addr, bits)
	hash := maphash.Bytes(g.seed, c[:])
	s := &g.shards[hash%shardCount]
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.maxConnections > 0 && s.connections[c] >= r.maxConnections {
		return 0, TooMany
	}
	if r.interval > 0 && !s.takeToken(c, hash/shardCount%setsPerShard, now.Sub(g.start), r) {
		return 0, TooFast
	}
	if r.maxConnections == 0 {
		return 0, Admitted
	}
	s.connections[c]++
	return Admission(bits + 1), Admitted
}

// Leave removes an admitted connection from the count. Call it when the connection has ended.
func (g *Guard) Leave(addr netip.Addr, admission Admission) {
	if admission == 0 {
		return
	}
	c := clientOf(addr.Unmap().WithZone(""), int(admission)-1)
	s := &g.shards[maphash.Bytes(g.seed, c[:])%shardCount]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.connections[c]--; s.connections[c] <= 0 {
		delete(s.connections, c)
	}
}

// takeToken takes a connection from the client's bucket and returns false if it is empty. A new
// client replaces the one in its set with the fullest bucket.
func (s *shard) takeToken(c client, set uint64, now time.Duration, r *rules) bool {
	candidates := s.buckets[set*bucketsPerSet:][:bucketsPerSet]
	b := &candidates[0]
	for i := range candidates {
		if candidates[i].client == c && candidates[i].fullAt > 0 {
			b = &candidates[i]
			break
		}
		if candidates[i].fullAt < b.fullAt {
			b = &candidates[i]
		}
	}
	if b.client != c {
		*b = bucket{client: c}
	}
	if b.fullAt-now > r.burst {
		return false
	}
	b.fullAt = max(b.fullAt, now) + r.interval
	return true
}

func clientOf(addr netip.Addr, bits int) client {
	p, _ := addr.Prefix(bits) // no error: clientBits returns a valid length
	return p.Addr().As16()
}
