package marks

import "github.com/edgeproxy/edgeproxy/proxy/outcome"

// UnansweredInRow is the number of connections in a row that a suspect has closed without a byte.
const UnansweredInRow = 2

// CountUnanswered records that the backend has ended a connection without a byte. It reports whether the
// backend has the mark Hollow.
func (r *Record) CountUnanswered() bool {
	h := r.change()
	h.unanswered.Add(1)
	h.unansweredInRow.Add(1)
	h.probes.restartPause()
	return r.IsMarked(Hollow)
}

// ClosesOnClients reports whether the backend is hollow, and has answered none of this POP's latest clients.
func (r *Record) ClosesOnClients() bool {
	return r.IsMarked(Hollow) && r.SeemsHollow()
}

// SeemsHollow reports whether the backend has closed its latest connections without a byte.
func (r *Record) SeemsHollow() bool { return r.read().unansweredInRow.Load() >= UnansweredInRow }

// Answered records that the backend has sent a byte, so that it does not seem hollow.
func (r *Record) Answered() {
	if h := r.read(); h.unansweredInRow.Load() != 0 || h.probes.quick.Load() != 0 {
		h.unansweredInRow.Store(0)
		h.probes.quick.Store(0)
		h.probes.failedRounds.Store(0)
	}
}

// ForgetEnds resets the early ends in a row and the streak. It is called when their cause, the mark Hollow, has ended.
func (r *Record) ForgetEnds() {
	r.change().outcomes.inRow.Store(0)
	r.Streak().Reset()
}

// HasStreak reports whether the backend's latest clients have failed, or it has the mark Broken.
func (r *Record) HasStreak() bool { return r.read().streak.Failures() > 0 || r.IsMarked(Broken) }

// Streak returns the record of how the backend's latest clients have fared.
func (r *Record) Streak() *outcome.Streak { return &r.change().streak }

// Unanswered returns how many connections the backend has ended without a byte.
func (r *Record) Unanswered() uint64 { return r.read().unanswered.Load() }

// SetSpeaksTLS records whether the backend answers a TLS handshake.
func (r *Record) SetSpeaksTLS(speaks bool) { r.change().speaksTLS.Store(speaks) }

// SpeaksTLS returns the last value of SetSpeaksTLS.
func (r *Record) SpeaksTLS() bool { return r.read().speaksTLS.Load() }
