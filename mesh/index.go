package mesh

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"sync"
)

// An index of a set of backends is built when it is first used. From then on it follows the differences between the set
// that it saw last and the one that is asked for, which may also be an earlier one.

// Condition selects backends, like a partial index of a database. Declare it as a variable of a package.
type Condition struct{ holds func(*Backend) bool }

// NewCondition returns a condition. holds must depend on nothing but the backend.
func NewCondition(holds func(*Backend) bool) *Condition { return &Condition{holds} }

// Conditions that several packages need.
var (
	Existing   = NewCondition(func(b *Backend) bool { return !b.Deleted })
	Enabled    = NewCondition((*Backend).IsEnabled)
	Unroutable = NewCondition(func(b *Backend) bool { return !b.Routable() })
	Registered = NewCondition(func(b *Backend) bool { return b.Registration != nil })
	Limited    = NewCondition(func(b *Backend) bool { return b.HardLimit > 0 })
	Remote     = NewCondition(func(b *Backend) bool { return b.Through != "" })
	Named      = NewCondition(func(b *Backend) bool { return b.Host != "" })
	Directory  = NewCondition(func(b *Backend) bool { return b.Files != "" })
)

// Where returns the backends for which a condition holds.
func (set Backends) Where(c *Condition) Backends {
	if set.Len() == 0 {
		return set
	}
	return stateOf[Subset](set, c).Of(set, c.holds)
}

// stateOf returns the state of a Condition or an Index for a set that is not empty.
func stateOf[State any](set Backends, index any) *State {
	state, ok := set.indexes.Load(index)
	if !ok {
		state, _ = set.indexes.LoadOrStore(index, new(State))
	}
	return state.(*State)
}

// Subset is Backends.Where for a condition that depends on more than the backend. Its owner replaces it when the rest
// changes. The zero value is ready for use, and safe for concurrent use.
type Subset struct {
	mu       sync.Mutex
	followed backendMap
	selected Backends
}

// Of returns the backends of a set for which holds is true. Each call must give the same condition.
func (s *Subset) Of(set Backends, holds func(*Backend) bool) Backends {
	s.mu.Lock()
	defer s.mu.Unlock()
	changes := map[string]*Backend{}
	for old, b := range set.byID.Since(s.followed) {
		if b != nil && holds(b) {
			changes[b.ID] = b
		} else if old != nil && holds(old) {
			changes[old.ID] = nil
		}
	}
	s.followed, s.selected = set.byID, s.selected.With(changes)
	return s.selected
}

// Index finds backends by a key, like a secondary index of a database. Declare it as a variable of a package.
type Index struct{ key func(*Backend) string }

// NewIndex returns an index. key must depend on nothing but the backend, and returns "" to leave it out.
func NewIndex(key func(*Backend) string) *Index { return &Index{key} }

// indexState has the backends of one set under their key, a zero byte and their id.
type indexState struct {
	mu                sync.Mutex
	followed, entries backendMap
}

// Lookup yields the backends that have a key in an index.
func (set Backends) Lookup(x *Index, key string) iter.Seq[*Backend] {
	var entries backendMap
	if set.Len() > 0 {
		entries = stateOf[indexState](set, x).follow(set, x)
	}
	return func(yield func(*Backend) bool) {
		for entry, b := range entries.WithPrefix(key + "\x00") {
			hasThisKey := len(entry) == len(key)+1+len(b.ID) // a longer key may have a zero byte too
			if hasThisKey && !yield(b) {
				return
			}
		}
	}
}

func (s *indexState) follow(set Backends, x *Index) backendMap {
	s.mu.Lock()
	defer s.mu.Unlock()
	changes := map[string]*Backend{}
	put := func(b, value *Backend) {
		if b == nil {
			return
		}
		if key := x.key(b); key != "" {
			changes[key+"\x00"+b.ID] = value
		}
	}
	for old, b := range set.byID.Since(s.followed) {
		put(old, nil)
		put(b, b)
	}
	s.followed, s.entries = set.byID, s.entries.With(changes)
	return s.entries
}

// keyCounts has the number of backends of one set with each key of an index.
type keyCounts struct {
	mu       sync.Mutex
	followed backendMap
	counts   map[string]int
}

// Keys returns the distinct keys of the backends in an index, in no order.
func (set Backends) Keys(x *Index) []string {
	if set.Len() == 0 {
		return nil
	}
	s := stateOf[keyCounts](set, &x.key) // x itself stands for the state of Lookup
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[string]int{}
	}
	for old, b := range set.byID.Since(s.followed) {
		if old != nil {
			s.counts[x.key(old)]--
		}
		if b != nil {
			s.counts[x.key(b)]++
		}
	}
	s.followed = set.byID
	maps.DeleteFunc(s.counts, func(key string, count int) bool { return key == "" || count == 0 })
	return slices.Collect(maps.Keys(s.counts))
}

var byIP = NewIndex(func(b *Backend) string { return ipKey(b.Addr.Addr()) })

func ipKey(ip netip.Addr) string {
	bytes := ip.As16()
	return string(bytes[:])
}

// AtIP yields the backends with an IP address, in any zone. The zero address yields those that have none.
func (set Backends) AtIP(ip netip.Addr) iter.Seq[*Backend] { return set.Lookup(byIP, ipKey(ip)) }

var byPort = NewIndex(func(b *Backend) string { return portKey(b.Addr.Port()) })

func portKey(port uint16) string { return strconv.Itoa(int(port)) }

// AtPort yields the backends with a port.
func (set Backends) AtPort(port uint16) iter.Seq[*Backend] { return set.Lookup(byPort, portKey(port)) }
