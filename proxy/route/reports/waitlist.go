package reports

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// This file connects the queues of a POP with the goroutine that reports its load. While a request of any POP
// waits for a slot, that slot should move by events, not by the ticks of three timers.
//
//	list.Add(queue, app) // a queue, for its first request; Remove follows its last
//	list.Nudge()         // a slot is free, or a report has come
//
//	<-list.Nudges()      // the reporter: wait until list.Earliest, call Router.Report, send the report,
//	list.Serve()         // and let the queues use the new ceilings
//
// The Router decides which POP gets a slot, and how often the reporter may be nudged.

// WaitQueue holds requests that wait for a slot.
type WaitQueue interface {
	// Serve gives free slots to its requests. It may call the Waitlist.
	Serve()
	// Len returns the number of its requests. It must take no lock.
	Len() int
}

// Waitlist has the queues of a POP that are not empty. It is safe for concurrent use.
type Waitlist struct {
	nudges      chan struct{}
	takesNudges atomic.Bool

	mu       sync.Mutex // no other lock is taken under it
	apps     map[WaitQueue]string
	older    map[string]int64 // by app: requests that wait in older processes of this POP
	earliest time.Time
}

// NewWaitlist returns an empty list, which ignores nudges until Pace allows them.
func NewWaitlist() *Waitlist {
	return &Waitlist{nudges: make(chan struct{}, 1), apps: map[WaitQueue]string{}, older: map[string]int64{}}
}

// Add records that requests for an app wait in the queue.
func (l *Waitlist) Add(q WaitQueue, app string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.apps[q] = app
	l.Nudge()
}

// Remove records that the queue is empty.
func (l *Waitlist) Remove(q WaitQueue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.apps, q)
	l.Nudge()
}

// Apps returns the apps for which requests wait, in any order.
func (l *Waitlist) Apps() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.apps))
}

// Length returns the number of requests that wait for an app.
func (l *Waitlist) Length(app string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for q, name := range l.apps {
		if name == app {
			n += q.Len()
		}
	}
	return n
}

// Lengths returns the number of requests that wait in this process, by app.
func (l *Waitlist) Lengths() map[string]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	lengths := map[string]int64{}
	for q, app := range l.apps {
		lengths[app] += int64(q.Len())
	}
	return lengths
}

// ReplaceOlder replaces the Lengths of one older process of this POP. Both maps may be nil.
func (l *Waitlist) ReplaceOlder(old, lengths map[string]int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for app, n := range lengths {
		l.older[app] += n
	}
	for app, n := range old {
		l.older[app] -= n
	}
	maps.DeleteFunc(l.older, func(_ string, n int64) bool { return n == 0 })
}

// Older returns the number of requests that wait in older processes of this POP, by app.
func (l *Waitlist) Older() map[string]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.older)
}

// Serve is ServeNow if nudges are allowed. Otherwise each request finds its slot by polling.
func (l *Waitlist) Serve() {
	if l.takesNudges.Load() {
		l.ServeNow()
	}
}

// ServeNow calls WaitQueue.Serve for each queue.
func (l *Waitlist) ServeNow() {
	l.mu.Lock()
	queues := slices.Collect(maps.Keys(l.apps))
	l.mu.Unlock()
	for _, q := range queues {
		q.Serve()
	}
}

// Nudge asks for a report before the next tick. It never blocks.
func (l *Waitlist) Nudge() {
	if l.takesNudges.Load() {
		loops.Wake(l.nudges)
	}
}

// Nudges returns the channel to which Nudge sends. It is for one receiver.
func (l *Waitlist) Nudges() <-chan struct{} { return l.nudges }

// Pace sets whether nudges are allowed, and the result of Earliest.
func (l *Waitlist) Pace(takesNudges bool, earliest time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.earliest = earliest
	l.takesNudges.Store(takesNudges)
}

// Earliest returns the time before which a nudge must not lead to a report.
func (l *Waitlist) Earliest() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.earliest
}
