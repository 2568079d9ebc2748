package gossip

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// inboxItem is a frame that waits to be stored.
type inboxItem struct {
	deltaFrame
	pulled *pulledFrame // the end of a pull; if nil, the item is a delta
	size   int
	large  bool // part of a pull that may not fit into one transaction

	continues   bool         // an earlier frame has further records of its ranges
	newRanges   []crdt.Range // with writes that this POP had not received before
	earlyRanges []crdt.Range // those of newRanges that are forwarded on arrival
}

// inbox holds frames of a peer that are not stored yet, in order. While it is full, the stream is
// not read, so TCP slows the peer down. Guarded by stream.mu.
type inbox struct {
	items     []inboxItem
	bytes     int
	records   int
	urgent    bool          // it has more than a few new changes, so the applier does not gather
	scheduled bool          // it is in the queue of the applier
	space     chan struct{} // size 1: wakes enqueue
}

// enqueue forwards items and adds them to the inbox, all at once. It waits while the inbox is full, and returns an error
// if ctx ends first.
func (s *stream) enqueue(ctx context.Context, items ...inboxItem) error {
	if len(items) == 0 {
		return nil
	}
	s.receive(items)
	for {
		s.mu.Lock()
		if s.inbox.bytes < maxInboxBytes {
			break
		}
		s.mu.Unlock()
		select {
		case <-s.inbox.space:
		case <-ctx.Done():
			s.m.forgetReceived(peerDeltas{s, items})
			return ctx.Err()
		}
	}
	s.inbox.items = append(s.inbox.items, items...)
	for _, i := range items {
		s.inbox.bytes, s.inbox.records = s.inbox.bytes+i.size, s.inbox.records+len(i.delta.Records)
		s.inbox.urgent = s.inbox.urgent || i.pull != 0 || i.pulled != nil || i.repair || s.inbox.records > maxGatheredRecords
	}
	scheduled, urgent := s.inbox.scheduled, s.inbox.urgent
	s.inbox.scheduled = true
	s.mu.Unlock()
	if !scheduled {
		s.m.applier.add(s)
	}
	if urgent {
		loops.Wake(s.m.applier.urgent)
	}
	return nil
}

// drainInbox removes and returns all items in the inbox.
func (s *stream) drainInbox() (items []inboxItem, urgent bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	items, urgent = s.inbox.items, s.inbox.urgent
	s.inbox.items, s.inbox.bytes, s.inbox.records = nil, 0, 0
	s.inbox.urgent, s.inbox.scheduled = false, false
	loops.Wake(s.inbox.space)
	return items, urgent
}

// applier schedules the inboxes in turn, so that a peer that sends much does not delay the others.
// It also records the time that storing takes and the last error.
type applier struct {
	wakeup chan struct{}          // size 1: wakes await
	urgent chan struct{}          // size 1: ends gather
	span   loops.Span             // time that the current batch takes
	err    atomic.Pointer[string] // of the last delta that the store did not take; nil if it took it

	burstEnd atomic.Pointer[time.Time] // of the last burst of changes, unless it goes on; nil before the first

	mu      sync.Mutex
	queue   []*stream       // whose inboxes have items
	waiting []chan struct{} // to close once the queue is stored
}

// add schedules the inbox of s.
func (a *applier) add(s *stream) {
	a.mu.Lock()
	a.queue = append(a.queue, s)
	a.mu.Unlock()
	loops.Wake(a.wakeup)
}

// waitUntilApplied waits until everything received so far is stored. It returns false if ctx ends
// first.
func (a *applier) waitUntilApplied(ctx context.Context) bool {
	applied := make(chan struct{})
	a.mu.Lock()
	a.waiting = append(a.waiting, applied)
	a.mu.Unlock()
	loops.Wake(a.wakeup)
	select {
	case <-applied:
		return true
	case <-ctx.Done():
		return false
	}
}

// await waits until take may have something. It returns false when ctx has ended.
func (a *applier) await(ctx context.Context) bool {
	select {
	case <-a.wakeup:
		return true
	case <-ctx.Done():
		return false
	}
}

// take removes and returns the queue, and the channels to close after it.
func (a *applier) take() (streams []*stream, waiting []chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, signal := range []chan struct{}{a.wakeup, a.urgent} {
		select {
		case <-signal: // it was sent for what is taken now
		default:
		}
	}
	streams, waiting, a.queue, a.waiting = a.queue, a.waiting, nil, nil
	return streams, waiting
}
