package loops

import (
	"sync/atomic"
	"time"
)

// Span measures how long a goroutine takes for a piece of work that it does again and again.
// Something that waits for it may have to wait twice as long: for the current piece and its own.
// The zero value has measured nothing.
type Span struct{ state atomic.Pointer[spanState] }

type spanState struct {
	startedAt time.Time     // zero if no piece has started or the last one has ended
	duration  time.Duration // of the last piece, or of a longer one before
	endedAt   time.Time     // when that piece ended
}

// Begin must be called when a piece of work starts.
func (s *Span) Begin(now time.Time) {
	last := s.load()
	s.state.Store(&spanState{startedAt: now, duration: last.duration, endedAt: last.endedAt})
}

// End must be called when it ends.
func (s *Span) End(now time.Time) {
	last := s.load()
	duration := now.Sub(last.startedAt)
	if last.duration > duration && now.Sub(last.endedAt) < last.duration { // several short pieces may belong to the same wait
		s.state.Store(&spanState{duration: last.duration, endedAt: last.endedAt})
		return
	}
	s.state.Store(&spanState{duration: duration, endedAt: now})
}

// Takes returns how long the current piece has taken so far. If an earlier piece took longer and
// ended no longer ago than that, it returns the duration of that piece.
func (s *Span) Takes(now time.Time) (d time.Duration) {
	last := s.load()
	if !last.startedAt.IsZero() {
		d = now.Sub(last.startedAt)
	}
	if now.Sub(last.endedAt) < last.duration {
		d = max(d, last.duration)
	}
	return d
}

func (s *Span) load() spanState {
	if state := s.state.Load(); state != nil {
		return *state
	}
	return spanState{}
}
