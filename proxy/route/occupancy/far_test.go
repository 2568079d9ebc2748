package occupancy

import (
	"testing"
	"time"
)

func TestNeededLimitCoversTheRoundTrip(t *testing.T) {
	var now time.Time
	for travel, want := range map[time.Duration]int64{10: 0, 120: 8, 200: 24, 300: 80} {
		far := FarCrowd{Limit: 4, Held: 240 * time.Millisecond, Travel: travel * time.Millisecond, At: now}
		if got, later := far.NeededLimit(now), far.NeededLimit(now.Add(time.Minute)); got != want || later != 0 {
			t.Errorf("%+v needs %d and later %d, want %d and 0", far, got, later, want)
		}
	}
}
