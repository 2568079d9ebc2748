package affinity

import (
	"hash/maphash"
	"iter"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

const (
	shards = 64
	// announcementsPerTTL is how often a key in use is sent to the other POPs. So it lasts up to a tenth longer.
	announcementsPerTTL = 10
	// maxFloodTime is the longest that a binding travels in circles. Its last use seems later by that time when it returns.
	maxFloodTime = 2 * time.Second
	// evictionSample is the number of keys among which a full table looks for the least valuable one.
	evictionSample = 8
	// maxEvictionSample is how far it looks while all keys have value. A flood leaves such keys side by side in the map.
	maxEvictionSample = 64
)

// TTLs says how long the keys of a service last after their last use.
type TTLs interface {
	TTLOf(service string) time.Duration
}

// Table has the bindings that a POP knows. It keeps none for a service whose TTL is 0. It is safe for concurrent use.
type Table struct {
	ttls        TTLs
	seed        maphash.Seed // a client chooses its key, but not its shard
	maxPerShard int
	shards      []shard
	news        news
	lookup      atomic.Pointer[Lookup] // nil before BeginLookup
}

type shard struct {
	mu       sync.Mutex // is taken before news.mu
	services map[string]map[uint64]stored
	size     int
	counts   Counts
}

type stored struct {
	Binding
	isReused bool // it was used after its first request
}

// value says which keys a full table keeps. A crawler uses each key once, and the hash finds most backends again.
func (s stored) value() (n int) {
	if s.IsAssigned {
		n += 2
	}
	if s.isReused {
		n++
	}
	return n
}

// Counts are the events of a table since its start.
type Counts struct {
	Moves     uint64 // keys that this POP has given another backend
	Replaced  uint64 // keys for which another POP has named another backend, and has won
	Evictions uint64 // keys that had to make room
	Unsent    uint64 // changes that were not announced, because too many were waiting
}

// NewTable returns an empty table for at most limit keys.
func NewTable(limit int, ttls TTLs) *Table {
	limit = max(limit, 1)
	used := min(max(limit/(4*evictionSample), 1), shards) // each must be large enough to compare the services
	return &Table{ttls: ttls, seed: maphash.MakeSeed(), maxPerShard: limit / used, shards: make([]shard, used), news: news{due: make(chan struct{}, 1)}}
}

// lock returns the locked shard of a key.
func (t *Table) lock(k Key) *shard {
	s := &t.shards[maphash.Comparable(t.seed, k.Hash)%uint64(len(t.shards))]
	s.mu.Lock()
	return s
}

func (s *shard) findLocked(k Key, ttl time.Duration, now time.Time) (stored, bool) {
	b, exists := s.services[k.Service][k.Hash]
	if !exists || b.hasExpired(ttl, now) {
		return stored{}, false
	}
	return b, true
}

// Keeps reports whether the table binds the keys of a service.
func (t *Table) Keeps(service string) bool { return t.ttls.TTLOf(service) > 0 }

// Get returns the backend of a key, or "". It changes nothing.
func (t *Table) Get(k Key, now time.Time) (backend string) { return t.Find(k, now).Backend }

// Find returns the binding of a key, or the zero value. It changes nothing.
func (t *Table) Find(k Key, now time.Time) Binding {
	s := t.lock(k)
	defer s.mu.Unlock()
	b, _ := s.findLocked(k, t.ttls.TTLOf(k.Service), now)
	return b.Binding
}

// Use is Find for a client, which renews the binding.
func (t *Table) Use(k Key, now time.Time) Binding {
	ttl, s := t.ttls.TTLOf(k.Service), t.lock(k)
	defer s.mu.Unlock()
	b, exists := s.findLocked(k, ttl, now)
	if isDue := now.UnixNano() > b.LastUse; exists && (isDue || !b.isReused) {
		if b.isReused = true; isDue {
			t.announceLocked(s, k, &b, ttl, now)
		}
		s.services[k.Service][k.Hash] = b
	}
	return b.Binding
}

// Bind gives a key the backend to, if it still has from, which is "" for a new key. It returns the backend that the key has then.
func (t *Table) Bind(k Key, from, to string, now time.Time) (backend string) {
	return t.bind(k, from, to, false, 0, now).Backend
}

// Propose is Bind for a new key for which another POP may choose another backend at the same moment. It dates the binding
// ahead by delay, so that one with a shorter delay wins. The key's clients must wait while the result is provisional.
func (t *Table) Propose(k Key, to string, delay time.Duration, now time.Time) Binding {
	return t.bind(k, "", to, false, min(delay, maxDelay), now)
}

// Assign is Bind for a key that the backend to has given to its client. That beats a first binding of another POP,
// which the client may have reached before the news.
func (t *Table) Assign(k Key, from, to string, now time.Time) Binding {
	return t.bind(k, from, to, true, 0, now)
}

func (t *Table) bind(k Key, from, to string, isAssigned bool, delay time.Duration, now time.Time) Binding {
	ttl := t.ttls.TTLOf(k.Service)
	if ttl <= 0 {
		return Binding{Backend: to}
	}
	s := t.lock(k)
	defer s.mu.Unlock()
	b, exists := s.findLocked(k, ttl, now)
	switch {
	case exists && (b.Backend != from || from == to):
		return b.Binding
	case exists:
		s.counts.Moves++
		b.Binding = b.movedTo(to, now)
	case isAssigned:
		b.Binding = b.movedTo(to, now)
	default:
		b.Binding = Binding{Backend: to, Rank: -now.Add(delay).UnixMilli(), IsDelayed: delay > 0}
	}
	b.IsAssigned = b.IsAssigned || isAssigned
	t.announceLocked(s, k, &b, ttl, now)
	t.storeLocked(s, k, b)
	return b.Binding
}

// announceLocked records a use, and queues the key for the other POPs. If that fails, the next use tries again.
func (t *Table) announceLocked(s *shard, k Key, b *stored, ttl time.Duration, now time.Time) {
	if !t.news.add(k) {
		s.counts.Unsent++
		b.LastUse = now.UnixNano()
		return
	}
	b.LastUse = max(b.LastUse, now.Add(ttl/announcementsPerTTL).UnixNano())
}

// Merge applies the binding of another POP, or of the process before this one. It answers one that has lost. The rows of
// the service may come later, so it keeps a binding whose TTL it does not know.
func (t *Table) Merge(e Entry, now time.Time) { t.merge(e, false, now) }

// Relay is Merge in a large mesh, where a POP reaches only its neighbours. It makes news of a binding that was news
// to it (flooding). Two bindings of a key have one winner, so nothing circles.
func (t *Table) Relay(e Entry, now time.Time) { t.merge(e, true, now) }

func (t *Table) merge(e Entry, relays bool, now time.Time) {
	ttl, s := t.ttls.TTLOf(e.Service), t.lock(e.Key)
	defer s.mu.Unlock()
	own, exists := s.findLocked(e.Key, ttl, now)
	if !exists {
		t.storeLocked(s, e.Key, stored{Binding: e.Binding})
		if relays && !e.hasExpired(ttl, now) {
			t.relayLocked(s, e.Key)
		}
		return
	}
	if e.hasExpired(ttl, now) {
		return
	}
	merged := Merge(own.Binding, e.Binding)
	if merged.Backend != e.Backend {
		t.news.add(e.Key)
	} else if merged.Backend != own.Backend {
		s.counts.Replaced++
	}
	later := time.Duration(e.LastUse - own.LastUse)
	isRenewal := later >= ttl/announcementsPerTTL/2 // and not the same news by another way
	if relays {
		isRenewal = isRenewal && later >= maxFloodTime
		if !isRenewal {
			merged.LastUse = own.LastUse // so that small steps add up
		}
		if merged != own.Binding {
			t.relayLocked(s, e.Key)
		}
	}
	t.storeLocked(s, e.Key, stored{merged, own.isReused || isRenewal})
}

func (t *Table) relayLocked(s *shard, k Key) {
	if !t.news.add(k) {
		s.counts.Unsent++
	}
}

func (t *Table) storeLocked(s *shard, k Key, b stored) {
	if _, exists := s.services[k.Service][k.Hash]; !exists {
		if s.size >= t.maxPerShard {
			s.evictLocked()
		}
		s.size++
	}
	if s.services == nil {
		s.services = map[string]map[uint64]stored{}
	}
	if s.services[k.Service] == nil {
		s.services[k.Service] = map[uint64]stored{}
	}
	s.services[k.Service][k.Hash] = b
}

// evictLocked deletes a key of the service that has the most, so that a flood at one spares the others. Go's map iteration
// starts at a random place, which makes the first keys a sample.
func (s *shard) evictLocked() {
	var largest map[uint64]stored
	for _, keys := range s.services {
		if len(keys) > len(largest) {
			largest = keys
		}
	}
	var victim uint64
	var least stored
	looked := 0
	for hash, b := range largest {
		if looked == 0 || b.value() < least.value() || b.value() == least.value() && b.LastUse < least.LastUse {
			victim, least = hash, b
		}
		if looked++; looked >= evictionSample && least.value() == 0 || looked == maxEvictionSample {
			break
		}
	}
	delete(largest, victim)
	s.size--
	s.counts.Evictions++
}

// eachShard calls fn with each shard locked in turn. t may be nil.
func (t *Table) eachShard(fn func(*shard)) {
	if t == nil {
		return
	}
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		fn(s)
		s.mu.Unlock()
	}
}

// Sweep deletes the expired bindings.
func (t *Table) Sweep(now time.Time) {
	t.eachShard(func(s *shard) {
		s.size = 0
		for service, keys := range s.services {
			ttl := t.ttls.TTLOf(service)
			maps.DeleteFunc(keys, func(_ uint64, b stored) bool { return b.hasExpired(ttl, now) })
			if s.size += len(keys); len(keys) == 0 {
				delete(s.services, service)
			}
		}
	})
}

// Stats returns the number of keys of each service, which includes expired ones until Sweep, and the counts.
func (t *Table) Stats() (keys map[string]int, c Counts) {
	keys = map[string]int{}
	t.eachShard(func(s *shard) {
		for service, own := range s.services {
			keys[service] += len(own)
		}
		c = Counts{c.Moves + s.counts.Moves, c.Replaced + s.counts.Replaced, c.Evictions + s.counts.Evictions, c.Unsent + s.counts.Unsent}
	})
	return keys, c
}

// Len returns the number of all keys.
func (t *Table) Len() (n int) {
	t.eachShard(func(s *shard) { n += s.size })
	return n
}

// All returns the bindings that have not expired, in several parts. It holds no lock while the caller has one.
func (t *Table) All(now time.Time) iter.Seq[[]Entry] {
	return func(yield func([]Entry) bool) {
		for i := range t.shards {
			if some := t.entriesOf(&t.shards[i], now); len(some) > 0 && !yield(some) {
				return
			}
		}
	}
}

func (t *Table) entriesOf(s *shard, now time.Time) (all []Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for service, keys := range s.services {
		ttl := t.ttls.TTLOf(service)
		for hash, b := range keys {
			if !b.hasExpired(ttl, now) {
				all = append(all, Entry{Key{service, hash}, b.Binding})
			}
		}
	}
	return all
}
