package loops_test

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

func TestAllowsOncePerInterval(t *testing.T) {
	var message loops.Throttle
	var allowed []int64
	for second := range int64(25) {
		if message.Allow(time.Unix(second, 0), 10*time.Second) {
			allowed = append(allowed, second)
		}
	}
	if want := []int64{0, 10, 20}; !slices.Equal(allowed, want) {
		t.Errorf("allowed at %v, want %v", allowed, want)
	}
}
