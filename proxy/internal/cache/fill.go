package cache

import (
	"hash/maphash"
	"net/http"
	"slices"
	"time"
)

// flight identifies the answer that a request fetches. Requests with the same flight can share one fetch: the
// first asks the app, and the others wait for it.
type flight struct {
	crowd
	form string // the request's values of the headers in the URL's last known Vary; "" before its first answer
}

// crowd is the requests for a key that have a login, or those that have none. Neither waits for the other.
type crowd struct {
	key      Key
	hasLogin bool
}

// Fill is a request to the app whose answer may be kept. It is safe for concurrent use.
type Fill struct {
	store *Store
	id    flight
	began time.Time
	done  chan struct{} // nil if other requests never wait for it

	// Guarded by Store.mu.
	expired   *Entry      // that it would replace, or nil
	paused    *sighting   // that Sight has paused for it, or nil
	visitor   http.Header // of the request that led to paused
	body      []byte
	receiving bool // between Expect and the end
	awaited   bool
	spoiled   bool
}

// Expect makes room for a body of this length, which is -1 if it is unknown. It returns why it cannot, or "".
func (f *Fill) Expect(length int64) Reason {
	s := f.store
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case f.spoiled:
		return Purged
	case length > MaxBody:
		return TooLarge
	case !f.growLocked(int(max(length, 0))):
		return NoRoom
	}
	f.receiving = true
	return ""
}

// growLocked gives the body this capacity. All fills together get half of the store.
func (f *Fill) growLocked(size int) bool {
	s, more := f.store, int64(size-cap(f.body))
	if s.filling+more > s.limit/2 {
		return false
	}
	s.used += more
	if s.evictLocked(); s.used > s.limit { // slow clients hold the rest
		s.used -= more
		return false
	}
	s.filling += more
	f.body = append(make([]byte, 0, size), f.body...)
	return true
}

// Append adds a piece of the body. It returns false, and ends the fill, if the answer cannot be kept any more.
func (f *Fill) Append(piece []byte) bool {
	s := f.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if !f.receiving {
		return false
	}
	size := len(f.body) + len(piece)
	fits := size <= cap(f.body)
	if !fits && size <= MaxBody {
		fits = f.growLocked(min(max(size, 2*cap(f.body)), MaxBody))
	}
	if !fits {
		s.markUnsharedLocked(f.id.crowd, f.began)
		f.endLocked()
		return false
	}
	f.body = append(f.body, piece...)
	return true
}

// Body returns the pieces so far.
func (f *Fill) Body() []byte {
	f.store.mu.Lock()
	body := f.body
	f.store.mu.Unlock()
	if len(body) < cap(body) {
		return slices.Clone(body)
	}
	return body
}

// Commit keeps a complete answer to a request with this header, unless a purge has come. It ends the fill.
func (f *Fill) Commit(e *Entry, p Policy, request http.Header, now time.Time) {
	e.policy, e.fetched, e.kept, e.form = p, f.began, now, formOf(p.vary, request)
	e.measure()
	s := f.store
	s.mu.Lock()
	defer s.mu.Unlock()
	isKept := f.receiving
	if f.endLocked(); !isKept {
		return
	}
	if formOf(p.vary, f.visitor) == e.form { // otherwise each visitor would miss, and cause another fetch
		f.endPauseLocked()
	}
	if i := s.unsharedIndex(f.id.crowd); s.unshared != nil {
		s.unshared[i] = unshared{}
	}
	if res := s.resources[f.id.key]; res != nil {
		if i := res.index(e.form); i >= 0 && res.forms[i].fetched.After(e.fetched) { // a later request was faster
			return
		}
	}
	if !s.addLocked(f.id.key, e) {
		s.markUnsharedLocked(f.id.crowd, now)
	}
}

// Refuse says that the answer is not kept. The waiting requests go on, and for a minute none of its crowd waits.
// If outdates is set, the answer also shows that the expired entry is of no use any more.
func (f *Fill) Refuse(outdates bool, now time.Time) {
	s := f.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if res := s.resources[f.id.key]; res != nil && outdates {
		s.dropFormsLocked(res, func(e *Entry) bool { return e == f.expired })
	}
	if !f.spoiled {
		s.markUnsharedLocked(f.id.crowd, now)
	}
	f.endLocked()
}

// IsWanted reports whether the answer is being kept, or other requests wait for it.
func (f *Fill) IsWanted() bool {
	f.store.mu.Lock()
	defer f.store.mu.Unlock()
	return f.receiving || f.awaited && f.store.leaders[f.id] == f
}

// IsSpoiled reports whether a purge has come since the look-up.
func (f *Fill) IsSpoiled() bool {
	f.store.mu.Lock()
	defer f.store.mu.Unlock()
	return f.spoiled
}

// End releases the fill and its waiting requests. It is safe to call twice.
func (f *Fill) End() {
	f.store.mu.Lock()
	defer f.store.mu.Unlock()
	f.endLocked()
	delete(f.store.fills, f)
}

func (f *Fill) endLocked() {
	s, size := f.store, int64(cap(f.body))
	s.used, s.filling = s.used-size, s.filling-size
	f.expired, f.body, f.receiving = nil, nil, false
	f.releaseWaitersLocked()
}

func (f *Fill) releaseWaitersLocked() {
	if f.store.leaders[f.id] == f {
		delete(f.store.leaders, f.id)
		close(f.done)
	}
}

// unshared marks a crowd whose last answer was not kept. Marks have a table of their own, in which they replace each
// other, so that private pages push no entries out.
type unshared struct {
	hash  uint64
	until int64 // Unix time
}

const (
	maxUnshared  = 1 << 14
	unsharedTime = time.Minute
)

func (s *Store) unsharedIndex(k crowd) uint64 { return maphash.Comparable(s.seed, k) % maxUnshared }

func (s *Store) markUnsharedLocked(k crowd, now time.Time) {
	if s.unshared == nil {
		s.unshared = make([]unshared, maxUnshared)
	}
	s.unshared[s.unsharedIndex(k)] = unshared{maphash.Comparable(s.seed, k), now.Add(unsharedTime).Unix()}
}

func (s *Store) isUnsharedLocked(k crowd, now time.Time) bool {
	if s.unshared == nil {
		return false
	}
	mark := s.unshared[s.unsharedIndex(k)]
	return now.Unix() < mark.until && mark.hash == maphash.Comparable(s.seed, k)
}

// StopWaiting makes the crowd of a request go on at once for a minute, because a wait was in vain.
func (s *Store) StopWaiting(r Request, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.markUnsharedLocked(r.crowd(), now)
}
