package nameserver

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	maxConns       = 256              // of one listener; above this, the one that was idle for longest is closed (RFC 7766, 6.2.3)
	maxClientConns = 32               // of one external client; above this, the client's connection that was idle for longest is closed
	idleTimeout    = 10 * time.Second // for a whole query to arrive
	sendTimeout    = 5 * time.Second  // for a response to be sent
	maxPipelined   = 16               // forwarded queries of one connection at the same time
	// drainTime is the time for which connections stay open when the server stops, so that
	// queries on their way are still answered.
	drainTime = 250 * time.Millisecond
)

// tcpServer serves the connections of one listener.
type tcpServer struct {
	*Server
	ln         net.Listener
	forwardCtx context.Context // for forwarded queries, see Serve
	forwarding *sync.WaitGroup // forwarded queries in progress

	mu    sync.Mutex
	conns map[*tcpConn]struct{}
}

// tcpConn is the connection of one client. Queries are answered in the order in which they
// arrive, except for forwarded ones (RFC 7766).
type tcpConn struct {
	net.Conn
	from         netip.Addr
	lastQuery    atomic.Int64  // Unix ns
	forwardSlots chan struct{} // one is taken for each forwarded query in progress
	writeMu      sync.Mutex
}

// serve answers queries until ctx ends, and then waits for the connections to end.
func (t *tcpServer) serve(ctx context.Context) error {
	stop := context.AfterFunc(ctx, t.drain)
	defer stop()
	var connections sync.WaitGroup
	defer connections.Wait()
	for {
		conn, err := t.ln.Accept()
		switch {
		case err != nil && isClosed(ctx, err):
			return nil
		case err != nil && !errors.Is(err, syscall.ECONNABORTED):
			pauseAfterError(ctx)
			continue
		case err != nil:
			continue
		}
		c := &tcpConn{Conn: conn, from: addrOf(conn.RemoteAddr()), forwardSlots: make(chan struct{}, maxPipelined)}
		c.lastQuery.Store(time.Now().UnixNano())
		t.admit(c)
		connections.Go(func() {
			defer t.remove(c)
			t.serveConn(ctx, c)
		})
	}
}

// drain stops the listener. Open connections end after drainTime.
func (t *tcpServer) drain() {
	if d, ok := t.ln.(interface{ SetDeadline(time.Time) error }); ok {
		_ = d.SetDeadline(time.Unix(1, 0))
	} else {
		_ = t.ln.Close()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.conns {
		_ = c.SetReadDeadline(time.Now().Add(drainTime))
	}
}

// admit adds a connection. If there are too many in all, or too many of the same external
// client, it closes the one of them that was idle for longest.
func (t *tcpServer) admit(c *tcpConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var oldest, oldestOfClient *tcpConn
	count := 0
	for other := range t.conns {
		if oldest == nil || other.lastQuery.Load() < oldest.lastQuery.Load() {
			oldest = other
		}
		if clientNetwork(other.from) != clientNetwork(c.from) {
			continue
		}
		count++
		if oldestOfClient == nil || other.lastQuery.Load() < oldestOfClient.lastQuery.Load() {
			oldestOfClient = other
		}
	}
	switch {
	case count >= maxClientConns && !t.isInternal(c.from):
		t.evictLocked(oldestOfClient)
	case len(t.conns) >= maxConns:
		t.evictLocked(oldest)
	}
	t.conns[c] = struct{}{}
	t.metrics.conns.Add(1)
}

func (t *tcpServer) evictLocked(c *tcpConn) {
	delete(t.conns, c)
	_ = c.Close()
}

// remove waits for the forwarded queries of a connection, and then closes it.
func (t *tcpServer) remove(c *tcpConn) {
	for range maxPipelined { // wait until no slot is taken
		c.forwardSlots <- struct{}{}
	}
	_ = c.Close()
	t.mu.Lock()
	delete(t.conns, c)
	t.mu.Unlock()
	t.metrics.conns.Add(-1)
}

// serveConn answers queries until the client closes the connection or is idle for too long, or
// ctx ends.
func (t *tcpServer) serveConn(ctx context.Context, c *tcpConn) {
	var buf []byte
	for draining := false; ; {
		draining = c.setQueryDeadline(ctx, draining)
		var err error
		if buf, err = readMessage(c, buf); err != nil {
			return
		}
		received := time.Now()
		c.lastQuery.Store(received.UnixNano())
		r := t.respondSafely(buf, c.from, false, received)
		switch {
		case r.forward != nil:
			t.forwardQuery(r.forward, c, received)
		case r.packet == nil:
			t.metrics.dropped[protocolTCP].Add(1)
			return // the client does not speak DNS
		default:
			if c.send(r.packet) != nil {
				return
			}
			t.metrics.countAnswer(protocolTCP, r.rcode, time.Since(received))
		}
	}
}

// setQueryDeadline sets the deadline for the next query. It returns true if the server stops;
// later calls then keep the deadline.
func (c *tcpConn) setQueryDeadline(ctx context.Context, draining bool) bool {
	if draining {
		return true
	}
	_ = c.SetReadDeadline(time.Now().Add(idleTimeout))
	if ctx.Err() == nil {
		return false
	}
	_ = c.SetReadDeadline(time.Now().Add(drainTime)) // again, because drain may have set it before the call above
	return true
}

// readMessage reads one message and the length in front of it. It uses buf if that is large
// enough.
func readMessage(r io.Reader, buf []byte) ([]byte, error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return buf, err
	}
	n := int(binary.BigEndian.Uint16(size[:]))
	if cap(buf) < n {
		buf = make([]byte, n)
	}
	buf = buf[:n]
	_, err := io.ReadFull(r, buf)
	return buf, err
}

// send writes one message. If that fails, for example because the client does not read, it
// closes the connection.
func (c *tcpConn) send(packet []byte) error {
	message := make([]byte, 2, 2+len(packet))
	binary.BigEndian.PutUint16(message, uint16(len(packet)))
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	_ = c.SetWriteDeadline(time.Now().Add(sendTimeout))
	_, err := c.Write(append(message, packet...))
	if err != nil {
		_ = c.Close()
	}
	return err
}

// forwardQuery has another server answer the request. It blocks while the client has
// maxPipelined such queries in progress.
func (t *tcpServer) forwardQuery(req *request, c *tcpConn, received time.Time) {
	c.forwardSlots <- struct{}{}
	reply := func(packet []byte, rcode int) {
		_ = c.send(packet) // an error means that the connection has ended
		t.metrics.countAnswer(protocolTCP, rcode, time.Since(received))
	}
	if !t.forwarder.acquire() {
		<-c.forwardSlots
		reply(req.packServFail())
		return
	}
	t.forwarding.Go(func() {
		defer func() { t.forwarder.release(); <-c.forwardSlots }()
		reply(t.resolve(t.forwardCtx, req))
	})
}
