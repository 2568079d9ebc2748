package mux

import (
	"context"
	"sync"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
)

// serveGuest acknowledges a stream with dialer.GuestID, and passes it to Config.Host.
func (t *Mux) serveGuest(c *clientConn) {
	t.guests.Add(1)
	defer t.guests.Add(-1)
	defer c.Close()
	if _, err := c.Write([]byte{answerConnected}); err != nil {
		return
	}
	t.served.Add(1)
	client, leave := context.WithCancel(context.Background())
	defer leave()
	c.afterEnd(leave)
	_ = c.SetReadDeadline(time.Now().Add(requestTimeout)) // all that the peer sends comes at once
	if err := t.cfg.Host(client, newGuestStream(c)); err != nil {
		_ = c.writeChunk(make([]byte, chunkHeader)) // as for a backend's reset; if it fails, the stream has ended
	}
}

// guestStream implements dialer.GuestStream.
type guestStream struct {
	conn    *clientConn
	givenUp chan struct{}
}

func newGuestStream(c *clientConn) guestStream {
	s := guestStream{c, make(chan struct{})}
	giveUp := sync.OnceFunc(func() { close(s.givenUp) })
	c.afterBreak(func() {
		if isClosed := c.in.complete && c.link.err == nil; isClosed {
			giveUp()
		}
	})
	return s
}

func (s guestStream) GivenUp() <-chan struct{} { return s.givenUp }

func (s guestStream) Read(b []byte) (int, error) { return s.conn.Read(b) }

// Write sends b in chunks, as the data of a backend.
func (s guestStream) Write(b []byte) (n int, err error) {
	chunk := pool.Get(min(chunkHeader+len(b), maxWrite))
	defer pool.Put(chunk)
	for n < len(b) {
		size := copy(chunk[chunkHeader:], b[n:])
		if err := s.conn.writeChunk(chunk[:chunkHeader+size]); err != nil {
			return n, err
		}
		n += size
	}
	return n, nil
}
