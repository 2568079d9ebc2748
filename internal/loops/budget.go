package loops

import "time"

// Budget is a token bucket for the time that a loop works. It starts full, and must not be used by
// several goroutines at the same time.
type Budget struct {
	Share    int           // in the long run, work takes one part in so many of the time
	Burst    time.Duration // of work without a pause, after a quiet time
	MaxPause time.Duration

	emptyUntil time.Time
}

// BackgroundBudget returns a budget of a fiftieth of a core. Work is measured by the clock, so without
// the burst one stall of the machine would stop the loop for fifty times as long.
func BackgroundBudget(maxPause time.Duration) Budget {
	return Budget{Share: 50, Burst: 3 * time.Second, MaxPause: maxPause}
}

// Allows reports whether work may begin now.
func (b *Budget) Allows(now time.Time) bool { return !now.Before(b.emptyUntil) }

// Spend takes a piece of work from the budget, and returns the pause that must follow it.
func (b *Budget) Spend(began, ended time.Time) time.Duration {
	share := time.Duration(b.Share)
	saved := min(began.Sub(b.emptyUntil), share*b.Burst)
	pause := min((share-1)*ended.Sub(began)-saved, b.MaxPause)
	b.emptyUntil = ended.Add(pause)
	return max(0, pause)
}
