package outcome

import "sync/atomic"

// Visits counts how one backend has responded to HTTP requests. Unlike a Streak, it does not wait for the body.
// The zero value is ready, and it is safe for concurrent use.
type Visits struct {
	served, homePages, failed atomic.Uint32
	isFresh                   atomic.Bool // Touch was called since Mark
	hasLostJob                atomic.Bool
	trouble                   atomic.Pointer[Trouble]
}

// AddServed counts a status below 400.
func (v *Visits) AddServed(isHomePage bool) {
	v.SetLostJob(false)
	if v.served.Add(1); isHomePage {
		v.homePages.Add(1)
	}
}

// SetLostJob records that a long job has timed out, or with false that the backend responds again.
func (v *Visits) SetLostJob(isLost bool) {
	if v.hasLostJob.Load() != isLost { // most calls need no write
		v.hasLostJob.Store(isLost)
	}
}

// HasLostJob reports whether a long job has timed out, and the backend has served nothing since.
func (v *Visits) HasLostJob() bool { return v.hasLostJob.Load() }

// Touch reports whether this is its first call since Mark.
func (v *Visits) Touch() bool { return !v.isFresh.Load() && v.isFresh.CompareAndSwap(false, true) }

// AddFailed counts a server error, a broken connection, or one more second of a late response.
func (v *Visits) AddFailed() { v.failed.Add(1) }

// Mark makes the next Touch return true.
func (v *Visits) Mark() { v.isFresh.Store(false) }

// Counts returns the served requests, those of them that were GET /, and the failures. The numbers wrap around.
func (v *Visits) Counts() (served, homePages, failed uint32) {
	return v.served.Load(), v.homePages.Load(), v.failed.Load()
}
