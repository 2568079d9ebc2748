package testkit

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test in the place of InVirtualTime, this crashes the race detector.
func TestTimersThatAreDueAtOnce(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	InVirtualTime(t, func(*testing.T) {
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				for range 20_000 {
					<-time.After(0)
				}
			})
		}
		readers.Wait()
	})
	if after := runtime.GOMAXPROCS(0); after != before {
		t.Errorf("%d processors after the bubble, want %d", after, before)
	}
}
