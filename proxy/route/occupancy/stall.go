package occupancy

import (
	"sync/atomic"
	"time"
)

// StallTime is the time without the start of a response after which a backend with requests counts as stalled.
const StallTime = 2 * time.Second

// Stall finds out whether requests wait inside a backend. They do if its app has fewer workers than slots. It is safe for concurrent use.
type Stall struct {
	unanswered atomic.Int64 // requests of this POP
	since      atomic.Int64 // unix ns of the first of them, or of the last answer if that is later
	reportedAt atomic.Int64 // unix ns when another POP last reported a stall
}

// Begin records that a request waits for the header of the backend's response, until End is called.
func (s *Stall) Begin(now time.Time) {
	if s.unanswered.Load() == 0 {
		s.since.Store(now.UnixNano())
	}
	s.unanswered.Add(1)
}

// End follows Begin.
func (s *Stall) End(answered bool, now time.Time) {
	if s.unanswered.Add(-1) > 0 && answered {
		s.since.Store(now.UnixNano())
	}
}

// IsSeen reports whether the requests of this POP show a stall.
func (s *Stall) IsSeen(now time.Time) bool {
	return s.unanswered.Load() > 0 && now.UnixNano()-s.since.Load() >= int64(StallTime)
}

// NoteReport records that another POP sees a stall.
func (s *Stall) NoteReport(now time.Time) { s.reportedAt.Store(now.UnixNano()) }

// IsReported reports whether NoteReport was called within StallTime.
func (s *Stall) IsReported(now time.Time) bool {
	return now.UnixNano()-s.reportedAt.Load() < int64(StallTime)
}
