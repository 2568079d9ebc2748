package linkslots

import (
	"sync/atomic"
	"time"
)

const (
	// MaxAnswers is the number of answers "full" that end the search of a client. Each costs a round trip.
	MaxAnswers = 10
	// fullFor is the time for which new clients do not ask again after such an answer.
	fullFor = 50 * time.Millisecond
)

// Answer is the last answer "full" that this POP has got from the POP of a backend.
type Answer struct {
	askedAt, answeredAt atomic.Int64 // unix ns
	freedAt             atomic.Int64 // unix ns when a connection of this POP last ended
	total               atomic.Uint64
}

// Record records an answer to a request of askedAt.
func (a *Answer) Record(askedAt, now time.Time) {
	a.askedAt.Store(askedAt.UnixNano())
	a.answeredAt.Store(now.UnixNano())
	a.total.Add(1)
}

// Outdate records that a connection of this POP has ended. Answers to earlier requests then no longer apply.
func (a *Answer) Outdate(now time.Time) { a.freedAt.Store(now.UnixNano()) }

// Applies reports whether a client must leave the backend out. fullSince is when the client first got such an answer
// from any backend, in unix ns, or 0. Answers since then do not expire for it, so that it does not go back and forth
// between two distant backends.
func (a *Answer) Applies(fullSince int64, now time.Time) bool {
	at := a.answeredAt.Load()
	if at == 0 || a.freedAt.Load() > a.askedAt.Load() {
		return false
	}
	isRecent := time.Duration(now.UnixNano()-at).Abs() < fullFor // the clock may have been set back
	return isRecent || fullSince != 0 && at >= fullSince
}

// Total returns the number of answers so far.
func (a *Answer) Total() uint64 { return a.total.Load() }
