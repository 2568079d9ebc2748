package outcome

import "sync/atomic"

const (
	failingLead = 4 // failures more than successes, from which a backend fails its clients
	maxLead     = 8 // so that a few successes end that
	minBreaks   = 5 // in a row, from which a backend is broken

	// A backend serves if it has had this many successes, and this many for each failure.
	minServed, servedPerFailure = 3, 4
)

// Streak follows the latest clients of one backend or one host name. A stranger counts once. The zero value
// is ready, and it is safe for concurrent use.
type Streak struct {
	lead      atomic.Int32  // failures minus the successes after them
	breaks    atomic.Int32  // connections in a row that were ended without an answer
	strangers atomic.Uint64 // that are counted in these two
	reason    atomic.Uint32 // the last failure
	failures  atomic.Uint32 // ever
	served    atomic.Uint32 // ever
	refusal   atomic.Uint32 // of the last client that was turned away, until a client gets further
	abandoned abandoned
}

// Served records that a client was served.
func (s *Streak) Served() {
	s.served.Add(1)
	s.abandoned.reset()
	if lead := s.lead.Load(); lead > 1 {
		s.lead.Store(lead - 1)
		s.breaks.Store(0)
	} else if lead > 0 || s.breaks.Load() > 0 {
		s.Reset()
	}
}

// endBreaks records an answer that is no success.
func (s *Streak) endBreaks() {
	s.abandoned.reset()
	if s.breaks.Load() == 0 {
		return
	}
	if s.breaks.Store(0); s.lead.Load() == 0 {
		s.Reset()
	}
}

// Tally has the numbers of all successes and failures of a Streak at one moment.
type Tally struct{ served, failures uint32 }

// Tally returns the present numbers, for ServesSince.
func (s *Streak) Tally() Tally { return Tally{s.served.Load(), s.failures.Load()} }

// ServesSince reports whether several clients were served since an earlier tally, and few have failed.
func (s *Streak) ServesSince(t Tally) bool {
	served, failures := s.served.Load()-t.served, s.failures.Load()-t.failures
	return served >= minServed && served/servedPerFailure >= failures && s.Verdict() == Served
}

// Reset forgets the failures.
func (s *Streak) Reset() {
	s.lead.Store(0)
	s.breaks.Store(0)
	s.strangers.Store(0)
}

func (s *Streak) add(o Outcome, witness uint64) {
	s.failures.Add(1)
	if witness != KnownWitness && s.strangers.Or(witness)&witness != 0 {
		return
	}
	if o == Closed {
		s.breaks.Store(min(s.breaks.Load()+1, minBreaks))
	} else {
		s.reason.Store(uint32(o))
		s.lead.Store(min(s.lead.Load()+1, maxLead))
	}
}

// Failures returns a number that changes with each failure, or 0 if there is no streak.
func (s *Streak) Failures() uint32 {
	if s.lead.Load()+s.breaks.Load() == 0 {
		return 0
	}
	return s.failures.Load()
}

// Verdict returns Served, or the way in which most of the latest clients have failed. Closed means that
// nearly all connections were ended without an answer.
func (s *Streak) Verdict() Outcome {
	switch {
	case s.breaks.Load() >= minBreaks:
		return Closed
	case s.lead.Load() >= failingLead:
		return Outcome(s.reason.Load())
	}
	return Served
}
