package loops

import "time"

// Throttle remembers when a message was last logged. The zero value allows it. It is not safe for concurrent use:
// a logger that many goroutines share takes a zerolog.BurstSampler.
type Throttle struct {
	lastAllowed time.Time
}

// Allow reports whether the message may be logged now. It returns true at most once per interval.
func (t *Throttle) Allow(now time.Time, interval time.Duration) bool {
	if !t.lastAllowed.IsZero() && now.Sub(t.lastAllowed) < interval {
		return false
	}
	t.lastAllowed = now
	return true
}
