package upstream

import (
	"io"
	"net"
	"net/http"
	"sync/atomic"
)

// ResponseBody is the Body of a response by HTTP/1.1. At its end it gives the connection back to the pool.
type ResponseBody struct {
	from   io.Reader
	conn   *keptConn   // nil after the end
	pool   *pool       // nil if the connection cannot be pooled
	sent   atomic.Bool // all of the request was written
	detach func() bool // stops the closing of conn at the end of the request's context

	headerWaitEnded atomic.Bool
}

func (b *ResponseBody) Read(p []byte) (int, error) {
	n, err := b.from.Read(p)
	if err == io.EOF && b.conn != nil && b.detach() && b.pool != nil && b.sent.Load() {
		b.pool.put(b.conn)
		b.conn = nil
	}
	return n, err
}

// Close closes the connection, unless it was pooled.
func (b *ResponseBody) Close() error {
	if b.conn == nil {
		return nil
	}
	b.detach()
	b.hangUp(b.conn)
	return nil
}

// IsEmpty reports whether the response can have no body.
func (b *ResponseBody) IsEmpty() bool { return b.from == http.NoBody }

// IsPending reports whether a Read has to wait for the backend.
func (b *ResponseBody) IsPending() bool { return b.from != http.NoBody && b.conn.in.Buffered() == 0 }

// HasArrived reports whether all of a body with this length can be read without waiting.
func (b *ResponseBody) HasArrived(length int64) bool {
	return b.from == http.NoBody || length >= 0 && int64(b.conn.in.Buffered()) >= length
}

// HasReachedSocket is like HasArrived, but also asks the kernel.
func (b *ResponseBody) HasReachedSocket(length int64) bool {
	if length < 0 {
		return false
	}
	return b.HasArrived(length) || int64(b.conn.in.Buffered()+b.conn.unread()) >= length
}

// Upgraded returns the connection of a response 101, and a reader of all that follows the header.
func (b *ResponseBody) Upgraded() (net.Conn, io.Reader) {
	c := b.conn
	return c.Conn, io.MultiReader(io.LimitReader(c.in, int64(c.in.Buffered())), c.Conn)
}

// sendMessage writes the beginning of a request, and reports whether all of the request is sent.
func (b *ResponseBody) sendMessage(message []byte, out *http.Request) bool {
	b.conn.gate.Reused() // a new connection has no gate
	var err error
	if len(message) > 0 {
		_, err = b.conn.Write(message) // if it fails, the backend may have responded all the same
	}
	b.sent.Store(err == nil && out.Body == nil)
	return b.sent.Load()
}

// endHeaderWait is called when the header was read, and when the client leaves. It returns true to the first caller.
func (b *ResponseBody) endHeaderWait() bool { return !b.headerWaitEnded.Swap(true) }

// hangUp closes the connection of the response. It resets it if a part of the request is unsent: some servers take
// a normal end for the end of the body, whatever its length should be.
func (b *ResponseBody) hangUp(c *keptConn) {
	if b.sent.Load() {
		c.Close()
	} else {
		Reset(c.Conn)
	}
}
