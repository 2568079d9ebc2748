package gossip

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/progress"
	"github.com/edgeproxy/edgeproxy/internal/wakeup"
)

// inboxItem is a frame that waits to be stored.
type inboxItem struct {
	deltaFrame
	pulled    *pulledFrame // the end of a pull; if nil, the item is a delta
	size      int
	newRanges []crdt.Range // ranges with writes that this POP did not have when the delta was stored
}

// inbox holds frames of a peer that are not stored yet, in order. While it is full, the stream is
// not read, so TCP slows the peer down. Guarded by stream.mu.
type inbox struct {
	items     []inboxItem
	bytes     int
	scheduled bool          // it is in the queue of the applier
	space     chan struct{} // size 1: wakes enqueue
}

// enqueue adds items to the inbox, all at once. It waits while the inbox is full, and returns an error
// if ctx ends first.
func (s *stream) enqueue(ctx context.Context, items ...inboxItem) error {
	if len(items) == 0 {
		return nil
	}
	for {
		s.mu.Lock()
		if s.inbox.bytes < maxInboxBytes {
			break
		}
		s.mu.Unlock()
		select {
		case <-s.inbox.space:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.inbox.items = append(s.inbox.items, items...)
	for _, i := range items {
		s.inbox.bytes += i.size
	}
	scheduled := s.inbox.scheduled
	s.inbox.scheduled = true
	s.mu.Unlock()
	if !scheduled {
		s.m.applier.add(s)
	}
	return nil
}

// drainInbox removes and returns all items in the inbox.
func (s *stream) drainInbox() []inboxItem {
	s.mu.Lock()
	defer s.mu.Unlock()
	items := s.inbox.items
	s.inbox.items, s.inbox.bytes, s.inbox.scheduled = nil, 0, false
	wakeup.Send(s.inbox.space)
	return items
}

// applier schedules the inboxes in turn, so that a peer that sends much does not delay the others.
// It also records the time that storing takes and the last error.
type applier struct {
	wakeup chan struct{}          // size 1: wakes next
	span   progress.Span          // time that the current batch takes
	err    atomic.Pointer[string] // of the last delta that the store did not take; nil if it took it

	mu    sync.Mutex
	queue []applierEntry
}

// applierEntry is a stream whose inbox has items, or a channel to close once everything before it
// is stored.
type applierEntry struct {
	stream  *stream
	applied chan struct{}
}

// add schedules the inbox of s.
func (a *applier) add(s *stream) {
	a.mu.Lock()
	a.queue = append(a.queue, applierEntry{stream: s})
	a.mu.Unlock()
	wakeup.Send(a.wakeup)
}

// waitUntilApplied waits until everything received so far is stored. It returns false if ctx ends
// first.
func (a *applier) waitUntilApplied(ctx context.Context) bool {
	applied := make(chan struct{})
	a.mu.Lock()
	a.queue = append(a.queue, applierEntry{applied: applied})
	a.mu.Unlock()
	wakeup.Send(a.wakeup)
	select {
	case <-applied:
		return true
	case <-ctx.Done():
		return false
	}
}

// next waits for a stream whose inbox has items and returns it. It returns nil when ctx has ended.
func (a *applier) next(ctx context.Context) *stream {
	for ctx.Err() == nil {
		a.mu.Lock()
		if len(a.queue) > 0 {
			entry := a.queue[0]
			a.queue = a.queue[1:]
			a.mu.Unlock()
			if entry.applied != nil {
				close(entry.applied)
				continue
			}
			return entry.stream
		}
		a.mu.Unlock()
		select {
		case <-a.wakeup:
		case <-ctx.Done():
		}
	}
	return nil
}
