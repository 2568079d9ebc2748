package affinity

import (
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	// handoverTimeout is how long clients wait for a successor that does not serve yet.
	handoverTimeout = 10 * time.Second
	// answerTimeout is how long they wait for a successor that is silent. It has died, or it is too old to answer.
	answerTimeout = 2 * time.Second
	// keepAsking is how long a key is looked up after its last pick. It is longer than any pause of a queued request.
	keepAsking = 5 * time.Second
	// maxLookups is more than the number of clients that can wait at a POP.
	maxLookups = 1 << 14
)

// Lookup has the keys about which the old process of an upgrade asks its successor. That process hears no other POP,
// so a key that its table lacks may have a binding. It is safe for concurrent use.
type Lookup struct {
	table *Table
	due   chan struct{}

	mu       sync.Mutex // is taken before the lock of a shard
	keys     map[Key]lookedUp
	deadline time.Time // of all waits; zero while the successor owes no answer
	isAsking bool      // the successor owes an answer
}

type lookedUp struct {
	pickedAt  time.Time
	isUnbound bool // the successor has no binding either
}

// Answer is the successor's answer to Lookup.Pending. The zero value means that it has yet to get the bindings of the other POPs.
// Its JSON passes between processes of different versions.
type Answer struct {
	Bindings []byte `json:"bindings,omitempty"` // see Encode
	Unbound  []Key  `json:"unbound,omitempty"`
}

// BeginLookup makes the clients of unknown keys wait for the successor, see AwaitsLookup.
func (t *Table) BeginLookup(now time.Time) *Lookup {
	l := &Lookup{table: t, due: make(chan struct{}, 1), keys: map[Key]lookedUp{}, deadline: now.Add(handoverTimeout)}
	t.lookup.Store(l)
	return l
}

// AwaitsLookup reports whether a client must wait before it binds a key that the table lacks. It adds the key to the
// Lookup. It returns false before BeginLookup.
func (t *Table) AwaitsLookup(k Key, now time.Time) bool {
	l := t.lookup.Load()
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	state, isListed := l.keys[k]
	if !isListed && len(l.keys) >= maxLookups {
		return false
	}
	state.pickedAt = now
	l.keys[k] = state
	loops.Wake(l.due)
	isOverdue := !l.deadline.IsZero() && now.After(l.deadline)
	return !state.isUnbound && !isOverdue
}

// Due returns a channel that gets a value when Pending may have keys. It is for one receiver.
func (l *Lookup) Due() <-chan struct{} { return l.due }

// Pending returns up to limit random keys that the caller must send to the successor, which serves by now. A key stays
// pending until it is bound, because another POP may bind it while its clients wait for a slot.
func (l *Lookup) Pending(limit int, now time.Time) (keys []Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for k, state := range l.keys {
		if len(keys) == limit {
			break
		}
		isSettled := !l.isAsking && l.table.Get(k, now) != "" // only an answer shows that a silent successor is back
		if isSettled || now.Sub(state.pickedAt) > keepAsking {
			delete(l.keys, k)
		} else {
			keys = append(keys, k)
		}
	}
	switch {
	case l.isAsking:
	case len(keys) > 0:
		l.isAsking, l.deadline = true, now.Add(answerTimeout)
	default:
		l.deadline = time.Time{}
	}
	return keys
}

// Apply takes an answer of the successor.
func (l *Lookup) Apply(a Answer, now time.Time) {
	_ = Decode(a.Bindings, now, func(e Entry) { l.table.Merge(e, now) }) // an invalid entry only ends the list
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isAsking, l.deadline = false, time.Time{}
	for _, k := range a.Unbound {
		if state, isListed := l.keys[k]; isListed {
			state.isUnbound = true
			l.keys[k] = state
		}
	}
}

// Answer returns what this table has for the pending keys of an older process.
func (t *Table) Answer(keys []Key, now time.Time) (a Answer) {
	var bound []Entry
	for _, k := range keys {
		if b := t.Find(k, now); b.Backend != "" {
			bound = append(bound, Entry{k, b})
		} else {
			a.Unbound = append(a.Unbound, k)
		}
	}
	a.Bindings = Encode(bound, now)
	return a
}
