package replication

import "time"

// timeUnknown reports whether mesh time is not known yet, because no other POP was heard.
// Local writes get no timestamp until then: if this clock runs ahead, the others would
// quarantine them until their time has come. There is no POP to send them to anyway, and
// this POP already routes by them.
func (r *Replication) timeUnknown() bool {
	if r.timeKnown.Load() {
		return false
	}
	if r.expectsPeers() && !r.clockKnown() {
		return true
	}
	r.timeKnown.Store(true)
	return false
}

// Now returns mesh time.
func (r *Replication) Now() time.Time { return time.UnixMilli(r.now()) }

// now returns mesh time in milliseconds since 1970.
func (r *Replication) now() int64 {
	if r.streams == nil {
		return r.cfg.Now().UnixMilli()
	}
	return r.streams.Time().Mesh.UnixMilli()
}

// clockSpan returns how many milliseconds ahead of now another POP's mesh time can be.
func (r *Replication) clockSpan() int64 {
	if r.streams == nil {
		return 0
	}
	return r.streams.Time().Span.Milliseconds()
}

// clockKnown reports whether mesh time is based on at least one other clock.
func (r *Replication) clockKnown() bool { return r.streams != nil && r.streams.ClockKnown() }
