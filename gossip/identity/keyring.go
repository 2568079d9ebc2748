package identity

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Keyring is the set of cluster keys that a POP accepts. POPs exchange and merge their keyrings, so
// a POP that was off during a rotation gets the changes when it is back. A Keyring is immutable.
// The zero Keyring has no keys.
//
// Each key has a timestamp of its last change: added, used or removed. The latest change wins. The
// primary key is the one for which Use was called last. It is accepted even if it is marked as
// removed, so there is always one.
//
//	         Add             Use
//	unknown -----> accepted -----> primary
//	                ^  | ^            |
//	            Add |  | +------------+ Use of another key
//	                |  v Remove
//	               removed, without its secret
type Keyring struct {
	keys         []entry // by id, each once
	primary      string  // id
	primarySince int64   // timestamp of its Use
}

type entry struct {
	id      string
	stamp   int64 // Unix milliseconds, but always later than all timestamps in the keyring that was changed
	removed bool
	secret  Key // zero if removed, except for the primary
}

// MaxLive is the number of keys that Add accepts at the same time. Merge may result in more.
const MaxLive = 16

// maxKeys is the number of keys in a keyring, including removed ones. If there are more, the ones
// with the oldest changes are dropped. A POP that was off during all these changes could then bring
// back a removed key.
const maxKeys = 128

const (
	firstStamp = 1       // of a POP's first key, so that every change in the mesh is later
	maxStamp   = 1 << 48 // ms: the year 10889
)

// Errors of Add, Use and Remove. They do not contain the id, because a user may enter the key
// itself by mistake, and it would be in a log.
var (
	ErrUnknownKey = errors.New("no accepted cluster key has this ID: see edgeproxy keys list")
	ErrPrimaryKey = errors.New("the primary cluster key cannot be removed: first switch to another key (edgeproxy keys use)")
	ErrInsecure   = errors.New("the POPs run without a cluster key: first configure a cluster key on every POP and restart the POPs")
	ErrFull       = fmt.Errorf("the limit of %d cluster keys is reached: remove a key first", MaxLive)
)

// NewKeyring returns a keyring with one key, as the primary. All changes that other POPs know are
// later, so a new POP with an old key reverts no rotation.
func NewKeyring(k Key) Keyring {
	id := k.ID()
	return Keyring{keys: []entry{{id: id, stamp: firstStamp, secret: k}}, primary: id, primarySince: firstStamp}
}

// Empty reports whether the keyring has no keys.
func (r Keyring) Empty() bool { return len(r.keys) == 0 }

// Insecure reports whether the keyring has the public key Insecure, which is then the only one.
func (r Keyring) Insecure() bool { return r.primary == Insecure.ID() }

// Primary returns the key that this POP encrypts with and prefers, or the zero Key if the keyring
// is empty.
func (r Keyring) Primary() Key {
	k, _ := r.Key(r.primary)
	return k
}

// Key returns the accepted key with this id. It returns false if there is none.
func (r Keyring) Key(id string) (Key, bool) {
	i, ok := r.find(id)
	if !ok || !r.isLive(r.keys[i]) {
		return Key{}, false
	}
	return r.keys[i].secret, true
}

// Knows reports whether the key with this id is accepted or was removed.
func (r Keyring) Knows(id string) bool {
	_, ok := r.find(id)
	return ok
}

// Live returns the accepted keys, in order of preference: the primary, then the others, newest
// first.
func (r Keyring) Live() []Key {
	var keys []Key
	for _, i := range r.List() {
		if k, ok := r.Key(i.ID); ok {
			keys = append(keys, k)
		}
	}
	return keys
}

// KeyInfo describes a key without its secret.
type KeyInfo struct {
	ID      string
	Primary bool
	Removed bool
	Since   int64 // Unix milliseconds of its last change; 1: since the POP's first start
}

// List describes all keys: first the primary, then the accepted, then the removed ones, each newest
// first.
func (r Keyring) List() []KeyInfo {
	rank := func(e entry) int {
		switch {
		case e.id == r.primary:
			return 0
		case r.isLive(e):
			return 1
		}
		return 2
	}
	sorted := slices.SortedFunc(slices.Values(r.keys), func(a, b entry) int {
		if d := rank(a) - rank(b); d != 0 {
			return d
		}
		return newestFirst(a, b)
	})
	infos := make([]KeyInfo, len(sorted))
	for i, e := range sorted {
		infos[i] = KeyInfo{ID: e.id, Primary: e.id == r.primary, Removed: !r.isLive(e), Since: e.stamp}
		if e.id == r.primary {
			infos[i].Since = r.primarySince
		}
	}
	return infos
}

// Add returns a keyring that also accepts k. It returns r if k is accepted already. It returns
// ErrFull if MaxLive keys are accepted, and ErrInsecure if k or the keyring is Insecure.
func (r Keyring) Add(k Key, now int64) (Keyring, error) {
	if _, ok := r.Key(k.ID()); ok {
		return r, nil
	}
	if len(r.Live()) >= MaxLive {
		return r, ErrFull
	}
	return r.add(k, now)
}

// add is Add without the limit of MaxLive.
func (r Keyring) add(k Key, now int64) (Keyring, error) {
	if k == Insecure || r.Insecure() {
		return r, ErrInsecure
	}
	stamp, err := r.nextStamp(now)
	if err != nil {
		return r, err
	}
	return r.withEntry(entry{id: k.ID(), stamp: stamp, secret: k}).pruneTo(maxKeys), nil
}

// Use returns a keyring with the key of this id as the primary. The previous primary stays accepted
// until it is removed. It returns ErrUnknownKey if the key is not accepted.
func (r Keyring) Use(id string, now int64) (Keyring, error) {
	k, ok := r.Key(id)
	if !ok {
		return r, ErrUnknownKey
	}
	if id == r.primary {
		return r, nil
	}
	stamp, err := r.nextStamp(now)
	if err != nil {
		return r, err
	}
	// If another POP removed the current primary before that became the primary, it is still marked
	// as removed. Accept it again, because POPs that have not received the new primary yet need it.
	if i, ok := r.find(r.primary); ok && r.keys[i].removed {
		r = r.withEntry(entry{id: r.primary, stamp: stamp, secret: r.keys[i].secret})
	}
	r = r.withEntry(entry{id: id, stamp: stamp, secret: k})
	r.primary, r.primarySince = id, stamp
	return r.pruneTo(maxKeys), nil
}

// Remove returns a keyring that no longer accepts the key of this id, and has no secret for it. It
// returns r if the key is removed already. It returns ErrUnknownKey if the keyring does not know
// the key, and ErrPrimaryKey if the key is the primary.
func (r Keyring) Remove(id string, now int64) (Keyring, error) {
	i, ok := r.find(id)
	switch {
	case !ok:
		return r, ErrUnknownKey
	case id == r.primary:
		return r, ErrPrimaryKey
	case r.keys[i].removed:
		return r, nil
	}
	stamp, err := r.nextStamp(now)
	if err != nil {
		return r, err
	}
	return r.withEntry(entry{id: id, stamp: stamp, removed: true}).pruneTo(maxKeys), nil
}

// Replace returns a keyring that accepts only k, and knows all other keys of r as removed. It does not
// depend on the timestamps of r, which a hostile POP can have set. So it must replace r on all POPs, and
// must not be merged with it.
func (r Keyring) Replace(k Key, now int64) Keyring {
	stamp := min(max(now, firstStamp), maxStamp-1)
	next := Keyring{primary: k.ID(), primarySince: stamp + 1}
	for _, e := range r.keys {
		next.keys = append(next.keys, entry{id: e.id, stamp: stamp, removed: true})
	}
	return next.withEntry(entry{id: k.ID(), stamp: stamp + 1, secret: k}).pruneTo(maxKeys)
}

// Equal reports whether both have the same keys, timestamps and primary.
func (r Keyring) Equal(other Keyring) bool {
	return r.primary == other.primary && r.primarySince == other.primarySince && slices.Equal(r.keys, other.keys)
}

// String returns the ids of the accepted keys.
func (r Keyring) String() string { return fmt.Sprint(r.Live()) }

// Format prints the ids for every verb, so that %#v does not print the secrets.
func (r Keyring) Format(f fmt.State, _ rune) { fmt.Fprint(f, r.Live()) }

func (r Keyring) isLive(e entry) bool { return !e.removed || e.id == r.primary }

func (r Keyring) find(id string) (int, bool) {
	return slices.BinarySearchFunc(r.keys, id, func(e entry, id string) int { return strings.Compare(e.id, id) })
}

// withEntry returns a copy in which the entry is replaced or inserted.
func (r Keyring) withEntry(e entry) Keyring {
	i, ok := r.find(e.id)
	r.keys = slices.Clone(r.keys)
	if ok {
		r.keys[i] = e
	} else {
		r.keys = slices.Insert(r.keys, i, e)
	}
	return r
}

// nextStamp returns the timestamp for a change now. It is later than all in the keyring, so a POP
// with a slow clock can change what it has received. It returns an error if the result would exceed
// maxStamp.
func (r Keyring) nextStamp(now int64) (int64, error) {
	stamp := max(now, r.primarySince+1)
	for _, e := range r.keys {
		stamp = max(stamp, e.stamp+1)
	}
	if stamp > maxStamp {
		return 0, errors.New("cannot change the cluster keys: a POP with a wrong clock dated the last change too far in the future; on every POP, configure a new cluster key and delete routing.db.keys")
	}
	return stamp, nil
}
