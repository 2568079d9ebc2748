package cache

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// Entry is an answer that may be shared. Its exported fields must not be changed. A nil entry serves nothing.
type Entry struct {
	Status int
	Header http.Header
	Body   []byte
	Served httproute.Served

	policy  Policy
	fetched time.Time // when the app was asked
	kept    time.Time
	form    string

	compress sync.Once
	gzipped  []byte
	failing  atomic.Bool

	// Guarded by Store.mu.
	size    int64
	users   int // the store, and the clients that hold it
	holders int // these clients
}

// Policy returns the rules under which the entry is kept.
func (e *Entry) Policy() Policy { return e.policy }

// IsMadeFor reports whether a request with these logins would get the entry from the app too. Only the answer to
// such a request can renew or outdate it.
func (e *Entry) IsMadeFor(logins []string) bool {
	return e != nil && (e.Served.FromDirectory || e.policy.separates(logins))
}

// Age returns the time since the app made the answer.
func (e *Entry) Age(now time.Time) time.Duration { return e.policy.age + max(now.Sub(e.fetched), 0) }

// TTL returns the rest of the lifetime. It is negative after that.
func (e *Entry) TTL(now time.Time) time.Duration { return e.policy.lifetime - e.Age(now) }

// IsFresh reports whether the entry may be served without asking the app.
func (e *Entry) IsFresh(now time.Time) bool { return e != nil && e.lasts(0, now) }

// ServesWhileRefreshed reports whether the entry may be served while the app is asked in the background.
func (e *Entry) ServesWhileRefreshed(now time.Time) bool {
	return e != nil && e.lasts(e.policy.background, now)
}

// ReplacesFailure reports whether the entry may be served if the app fails.
func (e *Entry) ReplacesFailure(now time.Time) bool { return e != nil && e.lasts(e.policy.grace, now) }

// SetFailing records whether the last request that should have replaced the entry has failed. e may be nil.
func (e *Entry) SetFailing(failing bool) {
	if e != nil {
		e.failing.Store(failing)
	}
}

// HidesFailure reports whether the app is known to fail, and the entry may be served in its place.
func (e *Entry) HidesFailure(now time.Time) bool { return e.ReplacesFailure(now) && e.failing.Load() }

// IsLarge reports whether a slow client needs Hold. A smaller body fits into the buffers of its connection.
func (e *Entry) IsLarge() bool { return e != nil && len(e.Body) > 32<<10 }

// lasts reports whether the entry is fresh, or has expired less than extra ago.
func (e *Entry) lasts(extra time.Duration, now time.Time) bool {
	return e.TTL(now)+extra > 0 && now.Sub(e.fetched) < maxStay
}

// Estimates of the bytes that Go needs beside the texts.
const (
	perResource = 512
	perEntry    = 768
	perText     = 64
)

func sizeOf(texts ...string) (size int64) {
	for _, text := range texts {
		size += perText + int64(len(text))
	}
	return size
}

func (e *Entry) measure() {
	e.size = perEntry + int64(cap(e.Body)) + sizeOf(e.form) + sizeOf(e.policy.vary...) + sizeOf(e.policy.tags...)
	for name, values := range e.Header {
		e.size += sizeOf(name) + sizeOf(values...)
	}
}

// Gzipped returns the compressed body of an entry. Only the first caller runs compress.
func (s *Store) Gzipped(e *Entry, compress func(plain []byte) []byte) []byte {
	e.compress.Do(func() {
		e.gzipped = compress(e.Body)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.useLocked(e, +1)
		e.size += int64(cap(e.gzipped))
		s.used += int64(cap(e.gzipped))
		s.useLocked(e, -1)
		s.evictLocked()
	})
	return e.gzipped
}

// Hold counts an entry as memory in use until release is called, even if the store drops it. A slow client needs that.
func (s *Store) Hold(e *Entry) (release func()) {
	use := func(delta int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.useLocked(e, delta)
		if e.holders += delta; e.holders == max(delta, 0) { // the first has come, or the last has gone
			s.held += int64(delta * len(e.Body))
		}
	}
	use(+1)
	return func() { use(-1) }
}

func (s *Store) useLocked(e *Entry, delta int) {
	if e.users == 0 {
		s.used += e.size
	}
	if e.users += delta; e.users == 0 {
		s.used -= e.size
	}
}

// IsPersonal reports whether the entry was made for a login.
func (e *Entry) IsPersonal() bool { return e.policy.personal }
