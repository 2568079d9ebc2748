package proxy

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// maxGatherTime is how long a write waits for the next one, which flow control may hold back.
const maxGatherTime = time.Millisecond

// gatherer joins two writes into one system call and one packet. Go's HTTP/2 server writes the header and the body
// of an answer separately.
type gatherer struct {
	to       io.Writer
	expected atomic.Int64 // see Gather

	mu    sync.Mutex
	held  *[]byte // from buffers; nil if no write waits
	size  int     // of the write that waits
	timer *time.Timer
}

// Gather implements web.Gatherer.
func (g *gatherer) Gather(n int) { g.expected.Store(int64(n)) }

func (g *gatherer) Write(b []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	incomplete := int64(len(b)) < g.expected.Swap(0)
	switch {
	case g.held == nil && incomplete:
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
	g.held = buffers.Get().(*[]byte)
	g.size = copy(*g.held, b)
	if g.timer != nil {
		g.timer.Reset(maxGatherTime)
		return
	}
	g.timer = time.AfterFunc(maxGatherTime, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.held != nil {
			_ = g.flushLocked(nil) // if it fails, so does the next write
		}
	})
}

// flushLocked writes the held bytes, and then b.
func (g *gatherer) flushLocked(b []byte) error {
	g.timer.Stop()
	_, err := g.to.Write(append((*g.held)[:g.size], b...))
	buffers.Put(g.held)
	g.held = nil
	return err
}
