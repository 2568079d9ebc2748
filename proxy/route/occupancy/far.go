package occupancy

import (
	"math"
	"time"
)

const (
	farLasts  = 10 * time.Second // for which a measurement counts
	farWeight = 8                // an average covers about so many requests
	maxFactor = 20               // beyond it, the time of the app is lost in the jitter of the round trip
)

// FarCrowd describes the slots of a full backend behind another POP. A request holds one while it travels, too.
type FarCrowd struct {
	Backend      string
	Limit        int64
	Held, Travel time.Duration // by one request; Travel is a part of Held
	At           time.Time
}

// AveragedWith returns the moving average of f and an earlier one, which may be nil.
func (f FarCrowd) AveragedWith(last *FarCrowd) FarCrowd {
	if last != nil && last.Backend == f.Backend && f.At.Sub(last.At) < farLasts {
		f.Held = last.Held + (f.Held-last.Held)/farWeight
		f.Travel = last.Travel + (f.Travel-last.Travel)/farWeight
	}
	return f
}

// NeededLimit returns the hard limit that keeps Limit workers busy. It returns 0 if f is nil or old, or if travel
// takes at most a quarter of a slot's time.
func (f *FarCrowd) NeededLimit(now time.Time) int64 {
	if f == nil || now.Sub(f.At) > farLasts || 4*f.Travel <= f.Held {
		return 0
	}
	work := max(f.Held-f.Travel, f.Held/maxFactor, 1)
	return int64(math.Ceil(float64(f.Limit) * float64(f.Held) / float64(work)))
}
