package marks

import (
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// Times of ejections and restarts.
const (
	FirstEjection = 10 * time.Second       // doubles with every further ejection
	MaxEjection   = 5 * time.Minute        // longest ejection; after as long without one, the next lasts FirstEjection again
	WorkedWithin  = time.Minute            // a backend that worked within this time may be back soon
	retryInterval = 200 * time.Millisecond // between two connects of all waiting clients to one backend
)

// Connected records a successful connect.
func (r *Record) Connected() {
	r.change().connects.Add(1)
	if r.failedInRow.Load() != 0 {
		r.failedInRow.Store(0)
	}
}

// Worked records that the backend has got a client.
func (r *Record) Worked(now time.Time) { r.change().connectedAt.Store(now.UnixNano()) }

// WorkedAfter reports whether the backend has got a client after a time in unix ns.
func (r *Record) WorkedAfter(at int64) bool { return r.read().connectedAt.Load() > at }

// ConnectFailed records a failed connect, and returns how many have now failed in a row.
func (r *Record) ConnectFailed(now time.Time) int32 {
	h := r.change()
	h.failures.Add(1)
	r.suspect.Store(true)
	h.failedAt.Store(now.UnixNano())
	if r.failedInRow.Load() == 0 || h.failingSince.Load() == 0 {
		h.failingSince.Store(now.UnixNano())
	}
	return r.failedInRow.Add(1)
}

// Added is called whenever the backend enters the table. WorkedLately then ignores earlier failures.
func (r *Record) Added() {
	if h := r.history.Load(); h != nil {
		h.failingSince.Store(0)
	}
}

// Eject ejects the backend, for longer each time, and returns for how long. The caller serializes Eject and Readmit.
func (r *Record) Eject(now time.Time) time.Duration {
	h := r.change()
	if now.Sub(h.lastEjectionEnd) > MaxEjection {
		h.ejectedInRow = 0
	}
	last := loops.BackoffAfter(h.ejectedInRow, FirstEjection, MaxEjection)
	h.ejectedInRow++
	h.lastEjectionEnd = now.Add(last)
	h.ejections.Add(1)
	r.ejectedUntil.Store(h.lastEjectionEnd.UnixNano())
	return last
}

// EjectOutlier ejects the backend until ReadmitOutlier or Readmit.
func (r *Record) EjectOutlier() {
	r.Mark(Outlier, true)
	r.change().ejections.Add(1)
}

// Readmit ends an ejection of either kind, and reports whether there was one.
func (r *Record) Readmit() bool {
	r.failedInRow.Store(0)
	if h := r.history.Load(); h != nil {
		h.ejectedInRow = 0
		h.streak.Reset()
		r.Answered() // so that it is not deserted
	}
	wasOutlier := r.Mark(Outlier, false)
	return r.ejectedUntil.Swap(0) != 0 || wasOutlier
}

// LastConnect returns the time of the last connect, and how many have failed in a row.
func (r *Record) LastConnect() (at time.Time, failures int) {
	if failures = int(r.failedInRow.Load()); failures > 0 {
		return time.Unix(0, r.read().failedAt.Load()), failures
	}
	return time.Unix(0, r.read().connectedAt.Load()), 0
}

// FailedLately reports whether a connect has failed within FirstEjection.
func (r *Record) FailedLately(now time.Time) bool {
	return now.UnixNano()-r.read().failedAt.Load() < int64(FirstEjection)
}

// TakeSuspect reports whether a connect has failed since the last call.
func (r *Record) TakeSuspect() bool { return r.suspect.Load() && r.suspect.Swap(false) }

// FailedInRow returns the number of connects that have failed since the last success.
func (r *Record) FailedInRow() int32 { return r.failedInRow.Load() }

// EjectedUntil returns the end of the ejection by Eject, in unix ns, or 0 if there is none.
func (r *Record) EjectedUntil() int64 { return r.ejectedUntil.Load() }

// Counts returns totals for metrics.
func (r *Record) Counts() (connects, failures, ejections uint64) {
	h := r.read()
	return h.connects.Load(), h.failures.Load(), h.ejections.Load()
}

// Served records a response. Like a successful connect, that ends a row of failures.
func (r *Record) Served() {
	if r.failedInRow.Load() != 0 {
		r.failedInRow.Store(0)
	}
	r.AppResponded()
}

// AppResponded records a response, on whichever way it has come.
func (r *Record) AppResponded() {
	if r.IsMarked(Hollow) { // a full server still answers on the connections that it has
		r.Answered()
	}
}

// ReadmitOutlier ends the ejection of an outlier, with a slow start.
func (r *Record) ReadmitOutlier(now time.Time) {
	r.StartSlowly(now)
	r.Streak().Reset()
	r.Mark(Outlier, false)
}

// IsEjected reports whether the backend is ejected now. When the time is over it
// starts slowly, and one more failure ejects it again.
func (r *Record) IsEjected(now time.Time) bool {
	until := r.ejectedUntil.Load()
	if until == 0 {
		return false
	}
	if now.UnixNano() < until {
		return true
	}
	if r.ejectedUntil.CompareAndSwap(until, 0) {
		r.recoveredAt.Store(until)
	}
	return false
}

// WorkedLately reports whether a connect or a health check succeeded within the last minute. Without a
// verdict, the check of an agent counts until connects have failed for that long.
func (r *Record) WorkedLately(now time.Time) bool {
	if now.UnixNano()-r.read().connectedAt.Load() < int64(WorkedWithin) {
		return true
	}
	down := r.downSince.Load()
	if down == 0 && !r.passesCheck.Load() && r.failedInRow.Load() > 0 {
		down = r.read().failingSince.Load()
	}
	return r.passedCheck.Load() && (down == 0 || now.UnixNano()-down < int64(WorkedWithin))
}

// TakeTurn reports whether a waiting client may try the backend now. One may in each retryInterval.
func (r *Record) TakeTurn(now time.Time) bool {
	h := r.change()
	last := h.triedAt.Load()
	return now.UnixNano()-last >= int64(retryInterval) && h.triedAt.CompareAndSwap(last, now.UnixNano())
}
