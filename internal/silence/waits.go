package silence

import (
	"sync"
	"time"
)

// Waits has the connects and requests that wait for one backend. They share two timers, so that a request sets none:
//
//   - A look examines each wait once, after the patience. Any response of the backend saves the look at all earlier waits.
//   - A review goes over the waits that outlast their look, for as long as there are any.
//
// The zero value is empty. It is safe for concurrent use.
type Waits struct {
	mu          sync.Mutex
	last        *Wait
	unseen      *Wait // the oldest that needs a look; all later ones do too
	isLookDue   bool
	isReviewDue bool
}

// Wait is an element of Waits.
type Wait struct {
	Waiter     Waiter
	began      time.Time
	prev, next *Wait
}

// Waiter is a connect or a request. Waits calls it with its lock held, and never after Remove has returned.
type Waiter interface {
	// Announce is called one patience before Look, unless an older wait is also due then.
	Announce()
	// Look is called at most once, if the wait has lasted the patience.
	Look(now time.Time)
	// Review reports whether the next review should come soon.
	Review(now time.Time) (isUrgent bool)
}

// Add adds a wait. If it returns true, the caller must call Look after the patience.
func (ws *Waits) Add(w *Wait, now time.Time) (needsLook bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.began, w.prev, w.next = now, ws.last, nil; ws.last != nil {
		ws.last.next = w
	}
	if ws.last = w; ws.unseen == nil {
		ws.unseen = w
	}
	if needsLook, ws.isLookDue = !ws.isLookDue, true; needsLook {
		w.Waiter.Announce()
	}
	return needsLook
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

// Look examines the waits that are due. The caller must call it again after the patience if needsLook is true, and
// must call Review after a while if needsReview is.
func (ws *Waits) Look(now time.Time, patience time.Duration) (needsLook, needsReview bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for ; ws.unseen != nil && now.Sub(ws.unseen.began) >= patience; ws.unseen = ws.unseen.next {
		ws.unseen.Waiter.Look(now)
	}
	if ws.isLookDue = ws.unseen != nil; ws.isLookDue {
		ws.unseen.Waiter.Announce()
	}
	needsReview = ws.last != nil && !ws.isReviewDue
	ws.isReviewDue = ws.isReviewDue || needsReview
	return ws.isLookDue, needsReview
}

// Review goes over all waits. The caller must call it again if needsReview is true.
func (ws *Waits) Review(now time.Time) (needsReview, isUrgent bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.isReviewDue = ws.last != nil
	return ws.isReviewDue, ws.reviewLocked(now)
}

// ReviewNow is an extra review, which leaves the timers as they are.
func (ws *Waits) ReviewNow(now time.Time) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.reviewLocked(now)
}

func (ws *Waits) reviewLocked(now time.Time) (isUrgent bool) {
	for w := ws.last; w != nil; w = w.prev {
		isUrgent = w.Waiter.Review(now) || isUrgent
	}
	return isUrgent
}
