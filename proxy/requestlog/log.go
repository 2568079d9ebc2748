// Package requestlog remembers the HTTP requests of one POP, and searches them.
//
//	l := requestlog.NewLog()
//	l.Configure("routing.db.requests", 72*time.Hour)
//	go l.Run(ctx, isRetired)           // writes the file
//	l.Add(&request)                    // at the end of each request
//	q, err := requestlog.ParseQuery(values, time.Now())
//	part, err := l.Search(ctx, "eu-1", q)
//	result := requestlog.Merge(q, parts) // of all POPs
//
// The latest requests are in a ring in memory (ring.go). Failed and slow ones also go into a file (file.go), in
// which a flood displaces only itself (flood.go). The counts of each app and the warnings of 30 days are apart
// from both (month.go). All three are bounded. Add waits neither for the disk nor for a search.
//
// The package neither asks other POPs nor checks who may see a result.
package requestlog

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	expireEvery = 10 * time.Minute
	retryEvery  = 5 * time.Second // after a fault of the disk
	maxUnsaved  = 1 << 20         // bytes that wait for a faulty disk
)

// Log has the requests of one POP. It is safe for concurrent use.
type Log struct {
	Month *Month

	keep      atomic.Int64 // a time.Duration
	ring      *ring
	searching chan struct{} // has an element while a search runs
	queued    chan struct{} // wakes Run
	changed   chan struct{} // wakes Run after Configure

	mu      sync.Mutex
	file    file
	queue   queue
	unsaved []byte // records that Run has taken from the queue; replaced, never changed
	fault   error
}

// NewLog returns a log that only counts requests until Configure is called.
func NewLog() *Log {
	now := time.Now()
	return &Log{ring: &ring{since: now}, Month: newMonth(now),
		searching: make(chan struct{}, 1), queued: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

// Configure sets the file, and the time for which requests are kept. With 0 they are only counted. Run removes
// those that are older.
func (l *Log) Configure(path string, keep time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if before := time.Duration(l.keep.Swap(int64(keep))); before != keep || l.file != file(path) {
		l.file = file(path)
		l.ring.expire(time.Now().Add(-min(before, keep)))
		loops.Wake(l.changed)
	}
}

func (l *Log) keeps() time.Duration { return time.Duration(l.keep.Load()) }

// Add records a request. It keeps no reference to r or its texts.
func (l *Log) Add(r *Request) {
	end := r.end()
	if l.Month.add(r, end); l.keeps() == 0 {
		return
	}
	if l.ring.add(r, end); r.isStored() {
		l.mu.Lock()
		l.queue.add(r)
		l.mu.Unlock()
		loops.Wake(l.queued)
	}
}

// Fault returns why the file cannot be written, or nil.
func (l *Log) Fault() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fault
}

// Run writes failed and slow requests to the file until ctx ends, and then the last ones. It also removes expired
// requests, unless isRetired reports that another process has taken over, whose setting may differ.
func (l *Log) Run(ctx context.Context, isRetired func() bool) {
	defer l.save()
	expiry := time.NewTimer(expireEvery)
	defer expiry.Stop()
	var expiryFault error
	for ctx.Err() == nil {
		var retry <-chan time.Time
		if l.Fault() != nil {
			retry = time.After(retryEvery)
		}
		select {
		case <-ctx.Done():
		case <-l.queued:
		case <-retry:
		case <-l.changed:
			expiry.Reset(0)
			continue
		case <-expiry.C:
			if expiryFault = nil; !isRetired() {
				expiryFault = l.expire()
			}
			expiry.Reset(l.nextExpiry(expiryFault))
		}
		size, err := l.save()
		l.setFault(err, expiryFault)
		loops.Sleep(ctx, time.Second*time.Duration(size)/openQueue+50*time.Millisecond) // limits what a flood writes
	}
}

func (l *Log) nextExpiry(fault error) time.Duration {
	if fault != nil {
		return retryEvery
	}
	return min(max(l.keeps(), time.Minute), expireEvery)
}

func (l *Log) setFault(saving, expiring error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fault = saving; saving == nil {
		l.fault = expiring
	}
}

// save moves the queue to the file, and returns its size. If that fails, the records stay in memory for the next time.
func (l *Log) save() (size int, err error) {
	path, unsaved, queued := l.pending()
	if len(unsaved)+len(queued) == 0 {
		return 0, nil
	}
	batch := thin(l.takeQueue(), maxUnsaved)
	batch = appendUnexpired(nil, batch, time.Now().Add(-l.keeps()))
	if len(batch) > 0 {
		err = path.add(batch)
	}
	if err == nil {
		batch = nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsaved = batch
	return len(queued), err
}

// pending returns the file, and the records that are not in it yet.
func (l *Log) pending() (path file, unsaved, queued []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.file, l.unsaved, l.queue.records
}

// takeQueue moves the queue to the unsaved records, and returns these.
func (l *Log) takeQueue() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsaved, l.queue = slices.Concat(l.unsaved, l.queue.records), queue{}
	return l.unsaved
}

func (l *Log) expire() error {
	path, _, _ := l.pending()
	cutoff := time.Now().Add(-l.keeps())
	l.ring.expire(cutoff)
	if l.keeps() == 0 {
		return path.remove()
	}
	return path.expire(cutoff)
}
