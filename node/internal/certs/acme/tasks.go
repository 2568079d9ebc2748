package acme

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// priority says which task starts first. Lower values come first.
type priority int

const (
	urgentOrder priority = iota // an operator's request, or a renewal that has not failed
	firstOrder                  // also a renewal that has failed
	repeatedOrder
	upkeepTask
)

// maxRunning is the number of running tasks from which none of a priority starts. So names that hang or fail
// always leave room for more important orders.
var maxRunning = [...]int{urgentOrder: 96, firstOrder: 64, repeatedOrder: 16, upkeepTask: 80}

const (
	startsPerStep = 2           // keeps the requests far below the 20 a second that Let's Encrypt allows for nonces
	refusalPause  = time.Minute // at most, for all but urgent orders, after the authority has asked for a pause
)

// task is work that needs the network.
type task struct {
	id       string // of the row, which has one task at a time
	priority priority
	waited   time.Duration
	run      func(context.Context)
}

// compare puts the task first that has to start first. Among first orders that is the newest: an operator
// is waiting for it, whatever was applied before.
func (t task) compare(other task) int {
	if t.priority == firstOrder && other.priority == firstOrder {
		return cmp.Compare(t.waited, other.waited)
	}
	return cmp.Or(cmp.Compare(t.priority, other.priority), cmp.Compare(other.waited, t.waited))
}

// taskSet runs tasks in the background. It is safe for concurrent use.
type taskSet struct {
	group sync.WaitGroup

	mu          sync.Mutex
	running     map[string]bool // by task.id
	pausedUntil time.Time
}

// Wait returns when all tasks have ended.
func (s *taskSet) Wait() { s.group.Wait() }

// ids returns the ids of the running tasks.
func (s *taskSet) ids() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.running)
}

// pause starts only urgent orders until the given time.
func (s *taskSet) pause(until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pausedUntil = until
}

// isPaused reports whether only urgent orders start.
func (s *taskSet) isPaused(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return now.Before(unlessFuture(s.pausedUntil, now))
}

// start starts the most important of the tasks that are due, within the limits. It returns their number, which is at most limit.
func (s *taskSet) start(ctx context.Context, due []task, limit int, now time.Time) (started int) {
	paused := s.isPaused(now)
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.SortStableFunc(due, task.compare)
	for _, t := range due {
		isFull := started == limit || len(s.running) >= maxRunning[t.priority]
		if isFull || paused && t.priority != urgentOrder {
			continue
		}
		s.running[t.id] = true
		started++
		s.group.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, orderTimeout)
			defer cancel()
			t.run(ctx)
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.running, t.id)
		})
	}
	return started
}
