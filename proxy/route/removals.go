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
	mu    sync.Mutex
	at    map[string]time.Time // by id of the backend
	since int64                // see knownSince
}

// update records the backends of old that t lacks, and forgets old ones.
func (r *removals) update(old, t *Table, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.at == nil {
		r.at, r.since = map[string]time.Time{}, now.UnixMilli()
	}
	if t.layout == old.layout {
		return
	}
	before := len(r.at)
	maps.DeleteFunc(r.at, func(_ string, at time.Time) bool { return now.Sub(at) > keepRemovals })
	if len(r.at) < before {
		r.since = now.Add(-keepRemovals / 2).UnixMilli() // a late POP may have bound keys after the removal
	}
	find := t.layout.finder()
	for _, s := range old.layout.slots {
		if _, stays := find(s.ID); !stays {
			r.at[s.ID] = now
		}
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
