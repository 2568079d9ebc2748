package harness

import (
	"errors"
	"time"
)

// SetRoundTrip delays the packets between two POPs, by half of rtt in each direction.
func (s *Processes) SetRoundTrip(a, b int, rtt time.Duration) {
	s.t.Helper()
	half := func(l *Link) { l.delay = rtt / 2 }
	if err := errors.Join(s.Change(a, b, half), s.Change(b, a, half)); err != nil {
		s.t.Fatal(err)
	}
}
