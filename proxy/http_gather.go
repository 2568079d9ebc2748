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

var gathered = sync.Pool{New: func() any { return new([gatherSize]byte) }}

// gatherer joins writes into one system call. Go's HTTP/2 server writes the header and the body of an answer
// separately, and TLS writes each 16 KB.
type gatherer struct {
	to       io.Writer
	expected atomic.Int64 // see Gather
	due      atomic.Int64 // see GatherAll

	mu    sync.Mutex
	held  *[gatherSize]byte // nil if no write waits
	size  int               // of the writes that wait
	timer *time.Timer
}

// Gather implements web.Gatherer.
func (g *gatherer) Gather(n int) { g.expected.Store(int64(n)) }

// GatherAll implements web.Gatherer.
func (g *gatherer) GatherAll(n int) { g.due.Store(int64(n)) }

func (g *gatherer) Write(b []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	isHeader := int64(len(b)) < g.expected.Swap(0) && g.held == nil
	switch {
	case (g.due.Add(-int64(len(b))) > 0 || isHeader) && g.size+len(b) <= gatherSize:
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
	g.held = gathered.Get().(*[gatherSize]byte)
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
	g.held, g.size = nil, 0
	return err
}
