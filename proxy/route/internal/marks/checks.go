package marks

import "time"

// SetVerdict records the result of the mesh's checks, and reports whether it is a new one. IsDown does not change
// until the caller calls SetDownSince.
func (r *Record) SetVerdict(down, unknown bool, now time.Time) (changed bool) {
	if unknown {
		r.AwaitVerdict(now)
	} else {
		r.uncheckedSince.Store(0)
	}
	passes := !down && !unknown
	changed = r.passesCheck.Swap(passes) != passes || r.IsDown() != down
	if !down {
		r.NotePassed()
	}
	return changed
}

// NotePassed records that some check has succeeded.
func (r *Record) NotePassed() { r.passedCheck.Store(true) }

// ForgetVerdict makes Passes false. It is called when the backend's row leads to another server.
func (r *Record) ForgetVerdict() { r.passesCheck.Store(false) }

// AwaitVerdict begins the wait for a verdict, unless it has begun.
func (r *Record) AwaitVerdict(now time.Time) { r.uncheckedSince.CompareAndSwap(0, now.UnixNano()) }

// StartSlowly begins a slow start. Call it before the backend is in use again.
func (r *Record) StartSlowly(now time.Time) { r.recoveredAt.Store(now.UnixNano()) }

// SetDownSince takes the backend down at a time in unix ns, or up with 0.
func (r *Record) SetDownSince(since int64) { r.downSince.Store(since) }

// DownSince returns the last value of SetDownSince.
func (r *Record) DownSince() int64 { return r.downSince.Load() }

// IsDown reports whether the backend fails its health checks.
func (r *Record) IsDown() bool { return r.downSince.Load() != 0 }

// Passes reports whether the backend has a verdict, and that says up.
func (r *Record) Passes() bool { return r.passesCheck.Load() }

// UncheckedSince returns when the wait for a verdict began, in unix ns, or 0 if there is a verdict.
func (r *Record) UncheckedSince() int64 { return r.uncheckedSince.Load() }

// RecoveredAt returns when the last slow start began, in unix ns, or 0 if there was none.
func (r *Record) RecoveredAt() int64 { return r.recoveredAt.Load() }
