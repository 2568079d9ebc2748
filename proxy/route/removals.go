package route

import (
	"maps"
	"sync"
	"time"
)

// keepRemovals is the least time for which a POP remembers a backend that has gone.
const keepRemovals = time.Hour

// removalMargin is for how long after a removal the other POPs may still bind keys to that backend.
const removalMargin = 10 * time.Second

// removals tells a backend that has gone from one that has yet to arrive. It is safe for concurrent use.
type removals struct {
	mu       sync.Mutex
	at       map[string]time.Time // by id of the backend
	since    int64                // see knownSince
	forgotAt time.Time            // when update last looked for old entries
}

// update records the backends that were removed, and forgets old ones.
func (r *removals) update(changes []backendChange, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.at == nil {
		r.at, r.since = map[string]time.Time{}, now.UnixMilli()
	}
	for _, c := range changes {
		if c.now == nil {
			r.at[c.old.ID] = now
		}
	}
	if now.Sub(r.forgotAt) < time.Minute { // a busy hour has many
		return
	}
	r.forgotAt = now
	before := len(r.at)
	maps.DeleteFunc(r.at, func(_ string, at time.Time) bool { return now.Sub(at) > keepRemovals })
	if len(r.at) < before {
		r.since = now.Add(-keepRemovals / 2).UnixMilli() // a late POP may have bound keys after the removal
	}
}

// has reports whether this process has had the backend of a binding from boundAt (unix ms), and lost it. A later
// binding means that the id is in use again.
func (r *removals) has(id string, boundAt int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, has := r.at[id]
	return has && boundAt < at.Add(removalMargin).UnixMilli()
}

// knownSince returns a time in unix ms. The backend of an older binding may have gone although has returns false.
func (r *removals) knownSince() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.since
}
