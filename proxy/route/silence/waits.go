package silence

import (
	"sync"
	"time"
)

// TickInterval is the time between two calls of Waits.Tick.
const TickInterval = 250 * time.Millisecond

// ticksPerReview is the number of ticks from one review to the next, unless that is urgent.
const ticksPerReview = 4

// Waits has the connects and requests that wait for one backend.
//
// Each gets one look after the patience, unless the backend responds to any of them before. A request sets no timer
// for that, because waking the process costs as much as half a request. The look happens when the next client comes,
// which is the one that it can help, or at the next tick. Later, only reviews visit the wait.
//
// The zero value is empty. It is safe for concurrent use.
type Waits struct {
	mu            sync.Mutex
	last          *Wait
	unseen        *Wait // the oldest that needs a look; all later ones do too
	announcedAt   time.Time
	isTicking     bool
	ticksToReview uint8
}

// Wait is an element of Waits.
type Wait struct {
	Waiter     Waiter
	began      time.Time
	prev, next *Wait
}

// Waiter is a connect or a request. Waits calls it with its lock held, and never after Remove has returned.
type Waiter interface {
	// Announce is called when a wait begins, but for all waits together only once in the patience.
	Announce()
	// Look is called at most once, if the wait has lasted the patience.
	Look(waited time.Duration, now time.Time)
	// Review reports whether the next review should come with the next tick.
	Review(now time.Time) (isUrgent bool)
}

// Add adds a wait. If it returns true, the caller must begin to call Tick.
func (ws *Waits) Add(w *Wait, now time.Time, patience time.Duration) (needsTicks bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.began, w.prev, w.next = now, ws.last, nil; ws.last != nil {
		ws.last.next = w
	}
	if ws.last = w; ws.unseen == nil {
		ws.unseen = w
	}
	if now.Sub(ws.announcedAt) >= patience {
		ws.announcedAt = now
		w.Waiter.Announce()
	}
	needsTicks, ws.isTicking = !ws.isTicking, true
	return needsTicks
}

// Remove removes a wait. isAnswered says that the backend has ended it.
func (ws *Waits) Remove(w *Wait, isAnswered bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if isAnswered {
		ws.unseen = nil
	} else if ws.unseen == w {
		ws.unseen = w.next
	}
	if w.prev != nil {
		w.prev.next = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	} else {
		ws.last = w.prev
	}
	w.prev, w.next = nil, nil
}

// Look gives the waits their look that are due for it.
func (ws *Waits) Look(now time.Time, patience time.Duration) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for ; ws.unseen != nil && now.Sub(ws.unseen.began) >= patience; ws.unseen = ws.unseen.next {
		ws.unseen.Waiter.Look(now.Sub(ws.unseen.began), now)
	}
}

// Tick is Look, and sometimes Review. It returns false if no wait is left, and the caller must stop calling it.
func (ws *Waits) Tick(now time.Time, patience time.Duration) (needsTicks bool) {
	ws.Look(now, patience)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.ticksToReview > 1 {
		ws.ticksToReview--
	} else {
		ws.reviewLocked(now)
	}
	ws.isTicking = ws.last != nil
	return ws.isTicking
}

// Review visits all waits.
func (ws *Waits) Review(now time.Time) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.reviewLocked(now)
}

func (ws *Waits) reviewLocked(now time.Time) {
	ws.ticksToReview = ticksPerReview
	for w := ws.last; w != nil; w = w.prev {
		if isUrgent := w.Waiter.Review(now); isUrgent {
			ws.ticksToReview = 1
		}
	}
}
