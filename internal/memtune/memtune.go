// Package memtune adapts Go's memory management to a POP. Go collects garbage when the heap has doubled. A POP's
// heap is a few megabytes, so TLS handshakes and HTTP requests would cause dozens of collections a second.
// Run makes them rare. Limit keeps the process within the memory of its cgroup or machine.
package memtune

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

const (
	garbage        = 16 << 20               // bytes that a busy process may allocate between two collections
	ampleGarbage   = 64 << 20               // the same with plenty of memory, if collections are still frequent
	defaultPercent = 100                    // Go's default for GOGC
	busyInterval   = 250 * time.Millisecond // two collections within this time make the process busy
	calmInterval   = 2 * time.Second        // this time without a collection ends that
	ampleCalm      = time.Minute            // the same with ampleGarbage: fresh memory for each burst would cost more than it saves

	steadyCollections = 3
	steadyGrowth      = 2 << 20 // bytes
)

// isAmple is that of the latest plan. Like the collector, it belongs to the whole process.
var isAmple atomic.Bool

// Run makes collections rare while the process is busy, until ctx ends. It returns at once if GOGC is set.
// The runtime still keeps to GOMEMLIMIT. An idle process is not woken up.
func Run(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	for last := (time.Time{}); awaitCollection(ctx, nil); last = time.Now() {
		if time.Since(last) < busyInterval {
			whileBusy(ctx)
		}
	}
}

// whileBusy keeps room for garbage until collections have become rare. Then it returns unused memory to the system.
func whileBusy(ctx context.Context) {
	sizes := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	var r room
	for busy := true; busy; busy = awaitCollection(ctx, time.After(r.calmTime())) {
		metrics.Read(sizes)
		used := sizes[0].Value.Uint64() + sizes[1].Value.Uint64() + sizes[2].Value.Uint64()
		allowed := r.next(used, time.Now(), isAmple.Load())
		debug.SetGCPercent(max(defaultPercent, int(100*allowed/max(used, 4<<20)))) // Go counts a heap as at least 4 MB
	}
	debug.SetGCPercent(defaultPercent)
	debug.FreeOSMemory()
}

// room chooses how much garbage a busy process may have. Only a steady load gets ampleGarbage: while the heap grows, as
// in a burst of connections, the memory has a better use.
type room struct {
	baseline    uint64 // bytes in use before the steady collections
	collectedAt time.Time
	steady      int // frequent collections in a row that found the heap unchanged, up to steadyCollections
}

// next is called after each collection.
func (r *room) next(used uint64, now time.Time, isAmple bool) (bytes uint64) {
	isSteady := now.Sub(r.collectedAt) < 2*busyInterval && used < r.baseline+steadyGrowth
	isAmple = isAmple && used < ampleGarbage/2 // by default, a larger heap has nearly as much garbage
	r.collectedAt = now
	switch {
	case isAmple && r.steady == steadyCollections:
		return ampleGarbage
	case isAmple && isSteady:
		r.steady++
	default:
		r.baseline, r.steady = used, 0
	}
	return garbage
}

func (r *room) calmTime() time.Duration {
	if r.steady == steadyCollections {
		return ampleCalm
	}
	return calmInterval
}

// awaitCollection waits for the end of a garbage collection. It returns false if ctx ends or timeout receives first.
func awaitCollection(ctx context.Context, timeout <-chan time.Time) bool {
	collected := make(chan struct{})
	runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, collected)
	select {
	case <-collected:
		return true
	case <-timeout:
	case <-ctx.Done():
	}
	return false
}

// GrowStack grows the stack of a new goroutine to 16 KB in one step, while it has few frames to copy.
//
//go:noinline
func GrowStack() {
	if usesFrame {
		var frame [10 << 10]byte
		runtime.KeepAlive(&frame)
	}
}

// usesFrame is always false, which the compiler cannot know. So GrowStack has its frame, but spends no time clearing it.
var usesFrame bool
