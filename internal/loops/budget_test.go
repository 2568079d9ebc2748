package loops

import (
	"testing"
	"time"
)

func TestBudget(t *testing.T) {
	b, now := BackgroundBudget(time.Minute), time.Now()
	for _, step := range []struct {
		name               string
		quiet, work, pause time.Duration
	}{
		{"one stall", 0, 2 * time.Second, 0},
		{"the rest of the burst", 0, time.Second, 0},
		{"beyond the burst", 0, 100 * time.Millisecond, 1900 * time.Millisecond},
		{"a suspended machine", 0, time.Hour, time.Minute},
		{"little work after that", 0, time.Millisecond, 49 * time.Millisecond},
		{"a stall after a quiet time", 3 * time.Minute, 2 * time.Second, 0},
	} {
		began := now.Add(step.quiet)
		if got := b.Spend(began, began.Add(step.work)); got != step.pause {
			t.Errorf("%s: a pause of %s, want %s", step.name, got, step.pause)
		}
		now = began.Add(step.work + step.pause)
	}
}
