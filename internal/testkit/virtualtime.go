package testkit

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// InVirtualTime is synctest.Test. With the race detector, the process uses one processor meanwhile.
//
// In Go 1.26 all timers of a bubble share one context of the detector, which crashes if two threads
// run timers at once. It still finds races on one processor, because it looks for missing synchronization.
func InVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Helper()
	if raceDetector {
		running.enter()
		defer running.leave()
	}
	synctest.Test(t, test)
}

// bubbles counts the bubbles of parallel tests, so that the last one gives the processors back.
type bubbles struct {
	mu         sync.Mutex
	count      int
	processors int // before the first bubble
}

var running bubbles

func (b *bubbles) enter() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.count++; b.count == 1 {
		b.processors = runtime.GOMAXPROCS(1)
	}
}

func (b *bubbles) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.count--; b.count == 0 {
		runtime.GOMAXPROCS(b.processors)
	}
}
