package affinity

import (
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// Limits of each service, so that a flood at one delays no other.
const (
	maxWaitingNews = 1 << 16 // keys; the renewals of all open connections come at once
	// NewsPerCall is the number of keys that one call of TakeNews returns.
	NewsPerCall = 50
)

// news has the keys whose bindings the other POPs lack.
type news struct {
	due chan struct{}

	mu      sync.Mutex
	waiting map[string][]uint64 // by service, the oldest first
}

// add returns false if too many keys wait.
func (n *news) add(k Key) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting == nil {
		n.waiting = map[string][]uint64{}
	}
	if len(n.waiting[k.Service]) >= maxWaitingNews {
		return false
	}
	n.waiting[k.Service] = append(n.waiting[k.Service], k.Hash)
	loops.Wake(n.due)
	return true
}

func (n *news) take() (keys []Key) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for service, hashes := range n.waiting {
		count := min(len(hashes), NewsPerCall)
		for _, hash := range hashes[:count] {
			keys = append(keys, Key{service, hash})
		}
		if n.waiting[service] = hashes[count:]; count == len(hashes) {
			delete(n.waiting, service)
		} else {
			loops.Wake(n.due)
		}
	}
	return keys
}

// HasNews returns a channel that gets a value when TakeNews has something to return. It is for one receiver.
func (t *Table) HasNews() <-chan struct{} { return t.news.due }

// TakeNews returns bindings that are new, have moved, or must be renewed at the other POPs.
func (t *Table) TakeNews() (entries []Entry) {
	for _, k := range t.news.take() {
		s := t.lock(k)
		if b, exists := s.services[k.Service][k.Hash]; exists {
			entries = append(entries, Entry{k, b.Binding})
		}
		s.mu.Unlock()
	}
	return entries
}

// AnnounceSince makes news of all bindings that were made or moved since a time.
func (t *Table) AnnounceSince(since, now time.Time) {
	for entries := range t.All(now) {
		for _, e := range entries {
			if e.Time() >= since.UnixMilli() {
				t.news.add(e.Key)
			}
		}
	}
}

// Adopt merges encoded bindings that the other POPs lack, and makes news of them.
func (t *Table) Adopt(body []byte, now time.Time) error {
	return Decode(body, now, func(e Entry) {
		t.Merge(e, now)
		t.news.add(e.Key)
	})
}
