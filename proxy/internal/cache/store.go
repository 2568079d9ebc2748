// Package cache keeps the answers that apps mark for shared caches (RFC 9111), in bounded memory.
//
//	switch found := store.Lookup(request, now); {
//	case found.Wait != nil: // another request fetches it; look again when that has ended
//	case found.Fill != nil: // ask the app, and Judge its answer; then Expect, Append and Commit, or Refuse; then End
//	default:                // serve found.Entry
//	}
//
// An answer to a login is not shared. If visitors get the same one, Fill.Sight says when to fetch it as a stranger.
// A purge drops entries and spoils the fills under way, so nothing that was asked for before it is kept after it.
// The package has no clock and does no I/O. Its caller checks the rules for a client before each look-up.
package cache

import (
	"container/list"
	"hash/maphash"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// Key has all that selects an answer, except the headers in its Vary.
type Key struct {
	Versions          [2]uint64 // of the options of Site and Target
	Routes            uint64    // hash of what routes change in the request, and in the marks of the answer
	Site, Target, App string    // the apps of the service, of its route, and of the client's share
	Scheme, Host      string
	URL               string // path and query, as the client sent them
}

func (k *Key) belongsTo(app string) bool { return k.Site == app || k.Target == app || k.App == app }

// resource is all that is kept for one key.
type resource struct {
	key     Key
	vary    []string // of all its forms
	forms   []*Entry // the oldest first
	hints   []Hint
	learned time.Time // of the hints
	size    int64     // without its forms
	element *list.Element
}

// Store holds the entries of all apps of a POP. It is safe for concurrent use.
type Store struct {
	seed maphash.Seed

	mu        sync.Mutex
	limit     int64
	used      int64 // by resources, entries and fills
	filling   int64 // by fills
	held      int64 // by bodies that clients read
	hinted    int64 // by resources with hints, without their forms
	resources map[Key]*resource
	recent    list.List // of resources, the last used first
	fills     map[*Fill]struct{}
	leaders   map[flight]*Fill
	unshared  []unshared           // by the hash of a crowd; nil until the first
	sightings map[uint64]*sighting // by the hash of a flight
}

// NewStore returns a store that keeps nothing until SetLimit.
func NewStore() *Store {
	return &Store{seed: maphash.MakeSeed(), resources: map[Key]*resource{}, fills: map[*Fill]struct{}{},
		leaders: map[flight]*Fill{}, sightings: map[uint64]*sighting{}}
}

// SetLimit sets the bytes that the store may use.
func (s *Store) SetLimit(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = bytes
	s.evictLocked()
}

// Size returns the bytes in use.
func (s *Store) Size() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

// Request holds the parts of a client's request that Lookup needs.
type Request struct {
	Key       Key
	Header    http.Header // as it is sent to the app; compared by Vary
	Since     time.Time   // its arrival; an entry that was stored after it is a hit even if it has expired
	Partial   bool        // its answer will not be kept, as for HEAD or a range, so other requests must not wait for it
	Impatient bool        // it has waited long enough for another request's fetch, and now asks the app itself
	Visitor   Visitor     // nil for a guest
}

// Visitor is the sender of a request. It is asked only after a miss, so that hits stay cheap.
type Visitor interface{ HasLogin() bool }

func (r Request) crowd() crowd { return crowd{r.Key, r.Visitor != nil && r.Visitor.HasLogin()} }

// Found is the result of a look-up. If neither Wait nor Fill is set, Entry is a hit.
type Found struct {
	Entry *Entry          // nil if there is none; it may have expired
	Wait  <-chan struct{} // is closed when the request that fetches this answer has ended
	Fill  *Fill           // the caller must end it

	Crowded bool // slow clients hold half of the store, so this one must go to the app; nothing else is set
}

// Lookup returns the entry for a request, and says who asks the app if that is needed.
func (s *Store) Lookup(r Request, now time.Time) (found Found) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var id flight
	if res := s.resources[r.Key]; res != nil {
		s.recent.MoveToFront(res.element)
		id.form = formOf(res.vary, r.Header)
		if i := res.index(id.form); i >= 0 && now.Sub(res.forms[i].fetched) < maxStay {
			found.Entry = res.forms[i]
		}
	}
	e := found.Entry
	if e.IsLarge() && e.holders == 0 && s.held > s.limit/2 {
		return Found{Crowded: true}
	}
	if e.IsFresh(now) || e != nil && e.kept.After(r.Since) {
		return found
	}
	id.crowd = r.crowd()
	leader, inBackground := s.leaders[id], e.ServesWhileRefreshed(now)
	if leader != nil && (inBackground || e.HidesFailure(now) || !r.Impatient && !s.isUnsharedLocked(id.crowd, now)) {
		leader.awaited, found.Wait = true, leader.done
		return found
	}
	found.Fill = &Fill{store: s, id: id, began: now, expired: found.Entry}
	s.fills[found.Fill] = struct{}{}
	if leader == nil && (inBackground || !r.Partial) {
		s.leaders[id], found.Fill.done = found.Fill, make(chan struct{})
	}
	return found
}

func (r *resource) index(form string) int {
	return slices.IndexFunc(r.forms, func(e *Entry) bool { return e.form == form })
}

// Has reports whether a key has a fresh entry in any form.
func (s *Store) Has(k Key, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	res := s.resources[k]
	return res != nil && slices.ContainsFunc(res.forms, func(e *Entry) bool { return e.IsFresh(now) })
}

// resourceLocked returns the resource of a key, and adds it if needed.
func (s *Store) resourceLocked(k Key) *resource {
	res := s.resources[k]
	if res == nil {
		k.Host, k.URL = strings.Clone(k.Host), strings.Clone(k.URL) // they may be parts of longer texts
		res = &resource{key: k, size: perResource + sizeOf(k.Host, k.URL)}
		s.resources[k], res.element = res, s.recent.PushFront(res)
		s.used += res.size
	}
	return res
}

// addLocked keeps an entry in place of the one with its form. An entry with another Vary replaces all. Those of
// logins make room first, and never replace one of the guests: then it returns false.
func (s *Store) addLocked(k Key, e *Entry) bool {
	res := s.resourceLocked(k)
	var surplus *Entry
	if len(res.forms) == maxForms && res.index(e.form) < 0 {
		surplus = res.forms[max(0, slices.IndexFunc(res.forms, func(old *Entry) bool { return old.policy.personal }))]
	}
	replaces := func(old *Entry) bool {
		return old == surplus || old.form == e.form || !slices.Equal(res.vary, e.policy.vary)
	}
	if e.policy.personal && slices.ContainsFunc(res.forms, func(old *Entry) bool { return replaces(old) && !old.policy.personal }) {
		return false
	}
	s.dropFormsLocked(res, replaces)
	res.vary, res.forms = e.policy.vary, append(res.forms, e)
	s.recent.MoveToFront(res.element)
	s.useLocked(e, +1)
	s.evictLocked()
	return true
}

func (s *Store) dropFormsLocked(res *resource, matches func(*Entry) bool) {
	res.forms = slices.DeleteFunc(res.forms, func(e *Entry) bool {
		if !matches(e) {
			return false
		}
		s.useLocked(e, -1)
		return true
	})
}

func (s *Store) dropLocked(res *resource) {
	s.dropFormsLocked(res, func(*Entry) bool { return true })
	s.setHintsLocked(res, nil, time.Time{})
	s.used -= res.size
	s.recent.Remove(res.element)
	delete(s.resources, res.key)
}

// evictLocked drops the least recently used resources until the store is within its limit, or empty.
func (s *Store) evictLocked() {
	for s.used > s.limit && s.recent.Len() > 0 {
		s.dropLocked(s.recent.Back().Value.(*resource))
	}
}
