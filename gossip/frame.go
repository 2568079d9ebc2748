package gossip

import (
	"net"
	"sync/atomic"
	"time"
)

// timeoutReader reads from a connection. A Read fails if no data arrives within timeout. It calls
// onRead with the number of bytes of each Read.
type timeoutReader struct {
	conn     net.Conn
	timeout  time.Duration
	deadline time.Time // if set, it replaces timeout
	onRead   func(n int)

	waitingSince atomic.Pointer[time.Time] // nil outside of Read
}

// waited returns for how long a Read has been waiting, or 0. It is safe for concurrent use.
func (p *timeoutReader) waited() time.Duration {
	if since := p.waitingSince.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

func (p *timeoutReader) Read(b []byte) (int, error) {
	deadline := p.deadline
	if deadline.IsZero() {
		deadline = time.Now().Add(p.timeout)
	}
	if err := p.conn.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	p.waitingSince.Store(new(time.Now()))
	n, err := p.conn.Read(b)
	p.waitingSince.Store(nil)
	if n > 0 {
		p.onRead(n)
	}
	return n, err
}
