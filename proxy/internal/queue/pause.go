package queue

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Each pick of a request also picks for those before it. So the requests of a long queue pause for longer, by a random
// time of up to pausePerTurn for each one in it. Jobs, which have waited for jobWait, take pausePerJob instead.
// That keeps their queue near 125 picks a second.
const (
	pausePerTurn = 200 * time.Microsecond
	pausePerJob  = 16 * time.Millisecond
	jobWait      = time.Second
	maxJobPause  = 4 * time.Second
)

// extraPauseLocked returns the time by which a request delays its next pick. The oldest job pauses only briefly, so that
// the POP keeps its claims if the others leave.
func (q *queue) extraPauseLocked(t *turn) time.Duration {
	if t.at == nil || t.step.Action != search.WaitForBackend {
		return 0
	}
	length := time.Duration(q.turns.Len())
	longest := length * pausePerTurn
	if t.step.Choice.AwaitsTable { // also beyond its deadline
		return rand.N(longest)
	}
	ofJob := min(length*pausePerJob, (time.Since(t.goal.Since)-jobWait)/2, maxJobPause)
	if isOldest := t.at.Prev() == nil; ofJob > longest && !isOldest {
		longest, t.becameOldest = ofJob, make(chan struct{}, 1)
	}
	return min(rand.N(longest), t.goal.Deadline.Sub(t.step.Until))
}

// pause is Wait with an extra time, which may be negative. A job's pause ends early if it becomes the oldest.
func (t *turn) pause(ctx context.Context, step search.Step, extra time.Duration, rights Rights) {
	step.Until = step.Until.Add(extra)
	if step.Action != search.WaitForBackend {
		Wait(ctx, step, rights)
		return
	}
	select {
	case <-ctx.Done():
	case <-t.becameOldest:
	case <-time.After(time.Until(step.Until)):
	}
}

// Wait does the waiting of a step, or part of it. It returns false if ctx has ended. Without strict limits rights is
// nil: a client that lacks a slot then picks again after a moment, which renews its claim.
func Wait(ctx context.Context, step search.Step, rights Rights) bool {
	pause := time.Until(step.Until)
	if step.Action == search.WaitForPlace && rights != nil {
		limited, cancel := context.WithDeadline(ctx, step.Until)
		defer cancel()
		_ = rights.Wait(limited, step.Choice.Lacks, step.Choice.Urgent) // the next pick shows the result
		return ctx.Err() == nil
	} else if step.Action == search.WaitForPlace {
		pause = min(pause, reports.UrgentEvery)
	}
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
	return ctx.Err() == nil
}
