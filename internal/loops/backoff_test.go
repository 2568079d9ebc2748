package loops_test

import (
	"math"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

func TestPausesDoubleUpToTheLimit(t *testing.T) {
	for pauses, seconds := range map[int]int{-1: 3, 0: 3, 1: 6, 4: 48, 5: 60, 64: 60, math.MaxInt: 60} {
		if got := loops.BackoffAfter(pauses, 3*time.Second, time.Minute); got != time.Duration(seconds)*time.Second {
			t.Errorf("after %d pauses: %v, want %d s", pauses, got, seconds)
		}
	}
}
