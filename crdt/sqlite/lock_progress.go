package sqlite

import "time"

// The steps of a write count for LockProgress while its age is between these limits. Short writes run all the time,
// and would hide a caller that is stuck elsewhere. A write that passes the upper limit may be an endless loop.
const (
	longWrite    = time.Second
	longestWrite = 10 * time.Minute
)

// LockProgress returns the number of lock timeouts plus the steps of long writes. While it grows, a caller that
// waits for the store is not stuck.
func (s *Store) LockProgress() uint64 { return s.lockProgress.Load() }

// watchWriteLocked counts the writer's steps for LockProgress, until stop is called.
func (s *Store) watchWriteLocked() (stop func()) {
	writer, began := s.writer, time.Now()
	writer.onStep = func() {
		if age := time.Since(began); age >= longWrite && age < longestWrite {
			s.lockProgress.Add(1)
		}
	}
	return func() { writer.onStep = nil }
}

// step marks progress. exec and eachRow call it for each statement and row. A loop that computes for many rows
// without a statement must call it too.
func (c *conn) step() {
	if c.onStep != nil {
		c.onStep()
	}
}
