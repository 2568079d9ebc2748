package loops

import "time"

// This file computes the pauses between attempts. Each is twice as long as the one before, up to a limit.

// NextBackoff returns the pause that follows the pause last. If last is 0, it returns first.
func NextBackoff(last, first, longest time.Duration) time.Duration {
	return min(max(2*last, first), longest)
}

// BackoffAfter returns the pause that follows a number of earlier pauses.
func BackoffAfter(pauses int, first, longest time.Duration) (pause time.Duration) {
	for range min(max(pauses, 0), 63) + 1 { // a duration has 63 bits
		pause = NextBackoff(pause, first, longest)
	}
	return pause
}
