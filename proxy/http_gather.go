package proxy

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// maxGatherTime is how long a write waits for the next one, which flow control may hold back.
const maxGatherTime = time.Millisecond

// gatherSize is the most that waits for a later write.
const gatherSize = 64 << 10

// gatherBuffer also has room for the TLS record that ends the wait.
type gatherBuffer [gatherSize + 17<<10]byte

var gathered = sync.Pool{New: func() any { return new(gatherBuffer) }}

// maxGatherBuffers limits the buffers that the slow clients of a process can hold.
const maxGatherBuffers = 64

var gatherBuffersInUse atomic.Int32

// gatherer joins writes into one system call. Go's HTTP/2 server writes the header and the body of an answer
// separately, and TLS writes each 16 KB.
type gatherer struct {
	to  io.Writer
	due atomic.Int64 // announced bytes that were not written yet; at most 0 if none

	mu    sync.Mutex
	held  *gatherBuffer // nil if no write waits
	size  int           // of the writes that wait
	timer *time.Timer
}

// Gather implements web.Gatherer. It takes no lock, because a write may hold that for long.
func (g *gatherer) Gather(n int) {
	for due := g.due.Load(); !g.due.CompareAndSwap(due, max(due, 0)+int64(n)); {
		due = g.due.Load()
	}
}

func (g *gatherer) Write(b []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	hasRoom := g.size+len(b) <= gatherSize && (g.held != nil || gatherBuffersInUse.Load() < maxGatherBuffers)
	switch isMoreDue := g.due.Add(-int64(len(b))) > 0; {
	case isMoreDue && hasRoom:
		g.holdLocked(b)
		return len(b), nil
	case g.held == nil:
		return g.to.Write(b)
	}
	if err := g.flushLocked(b); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (g *gatherer) holdLocked(b []byte) {
	if g.held != nil {
		g.size += copy(g.held[g.size:], b)
		return
	}
	gatherBuffersInUse.Add(1)
	g.held = gathered.Get().(*gatherBuffer)
	g.size = copy(g.held[:], b)
	if g.timer != nil {
		g.timer.Reset(maxGatherTime)
		return
	}
	g.timer = time.AfterFunc(maxGatherTime, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.held != nil {
			g.due.Store(0)
			_ = g.flushLocked(nil) // if it fails, so does the next write
		}
	})
}

// flushLocked writes the held bytes, and then b.
func (g *gatherer) flushLocked(b []byte) error {
	g.timer.Stop()
	_, err := g.to.Write(append(g.held[:g.size], b...))
	gathered.Put(g.held)
	gatherBuffersInUse.Add(-1)
	g.held, g.size = nil, 0
	return err
}
