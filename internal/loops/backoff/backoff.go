// Package backoff computes the pauses between attempts. Each is twice as long as the one before, up to a limit.
package backoff

import "time"

// Next returns the pause that follows the pause last. If last is 0, it returns first.
func Next(last, first, longest time.Duration) time.Duration {
	return min(max(2*last, first), longest)
}

// After returns the pause that follows a number of earlier pauses.
func After(pauses int, first, longest time.Duration) (pause time.Duration) {
	for range min(max(pauses, 0), 63) + 1 { // a duration has 63 bits
		pause = Next(pause, first, longest)
	}
	return pause
}
