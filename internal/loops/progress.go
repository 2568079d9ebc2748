package loops

import (
	"context"
	"sync/atomic"
)

// This file distinguishes a loop that is idle from one that is stuck.
//
//	var l loops.Progress
//	for job := range jobs {
//		l.Begin()
//		work(job)
//		l.End()
//	}
//
// Begin and End cost one atomic addition each and read no clock. Instead, a ProgressWatch counts how often
// in a row it has seen the loop at the same piece of work. It counts looks and not time so that
// loops do not seem stuck after the process was stopped or the machine has slept.

// Progress records the progress of one goroutine. The zero value is idle.
type Progress struct{ steps atomic.Uint64 } // increases at each Begin, End and Step; odd while working

// Begin marks the start of a piece of work, End its end.
func (l *Progress) Begin() { l.steps.Add(1) }
func (l *Progress) End()   { l.steps.Add(1) }

// Step marks progress within a piece of work that takes long. ProgressWatch treats what follows as a new
// piece.
func (l *Progress) Step() { l.steps.Add(2) }

// At returns a number that changes with each Begin, End and Step. It is odd while the loop is
// working.
func (l *Progress) At() uint64 { return l.steps.Load() }

type loopKey struct{}

// WithProgress returns a context for which the function Step marks progress of l. It is for code that
// works in steps but does not know the loop.
func WithProgress(ctx context.Context, l *Progress) context.Context {
	return context.WithValue(ctx, loopKey{}, l)
}

// Step marks progress of the loop that WithProgress has added to the context. It does nothing if there is
// none.
func Step(ctx context.Context) {
	if l, ok := ctx.Value(loopKey{}).(*Progress); ok {
		l.Step()
	}
}

// ProgressWatch checks whether a Progress is stuck, or anything else that counts as Progress.At does. It is not
// safe for concurrent use.
type ProgressWatch struct {
	Name string
	At   func() uint64

	last      uint64
	unchanged int
}

// Look returns for how many consecutive calls the loop has been at the same piece of work. It
// returns 0 if the loop is idle or has made progress since the last call.
func (w *ProgressWatch) Look() int {
	current := w.At()
	if current%2 == 1 && current == w.last {
		w.unchanged++
	} else {
		w.unchanged = 0
	}
	w.last = current
	return w.unchanged
}
