package mux

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	pool "github.com/libp2p/go-buffer-pool"
)

// sendLocked queues a frame without data. It passes all data that waits.
func (l *link) sendLocked(c *linkConn, h header) {
	if slices.Contains(l.conns, c) {
		c.control = h.append(c.control)
		l.chargeLocked(controlCost * headerSize)
		c.hasWork.Signal()
	}
}

func (l *link) pingLocked(c *linkConn) {
	c.pings++
	c.pingedAt = time.Now()
	c.expectAnswer()
	l.sendLocked(c, header{kind: typePing, flags: flagSYN, value: c.pings})
}

func (c *linkConn) expectAnswer() {
	if c.askedAt.IsZero() {
		c.askedAt = time.Now()
	}
}

// scheduleLocked puts a stream with pieces to send at the end of its queue. A stream that the peer
// has not accepted stays on the main connection, where its data cannot overtake its SYN.
func (l *link) scheduleLocked(s *stream) {
	if !s.out.isBulk || !s.accepted {
		l.quick = append(l.quick, s)
		l.main.hasWork.Signal()
		return
	}
	l.bulk = append(l.bulk, s)
	for _, c := range l.conns {
		if l.takesBulkLocked(c) {
			c.hasWork.Signal()
		}
	}
}

// takesBulkLocked reports whether c carries large writes. The main connection does so only while
// no other does.
func (l *link) takesBulkLocked(c *linkConn) bool {
	if c == l.main {
		return !slices.ContainsFunc(l.conns[1:], l.takesBulkLocked)
	}
	return !c.draining && !c.isCold
}

// nextLocked returns the stream whose turn it is on c, or nil.
func (l *link) nextLocked(c *linkConn) *stream {
	queue := &l.quick
	if c != l.main || len(l.quick) == 0 {
		if queue = &l.bulk; len(l.bulk) == 0 || !l.takesBulkLocked(c) {
			return nil
		}
	}
	s := (*queue)[0]
	(*queue)[0], *queue = nil, (*queue)[1:]
	return s
}

// fillLocked appends the frames that c sends next.
func (l *link) fillLocked(c *linkConn, batch []byte) []byte {
	n := min(len(c.control), maxPiece/headerSize*headerSize)
	batch = append(batch, c.control[:n]...)
	l.chargeLocked(-controlCost * n)
	if c.control = c.control[n:]; len(c.control) > 0 {
		return batch
	}
	for c.control = nil; len(batch) < c.batchSize; {
		s := l.nextLocked(c)
		if s == nil {
			break
		}
		if p, ok := s.takePieceLocked(); ok {
			batch = p.appendFrame(batch, s.id)
			l.activity.sent += len(p.data)
			pool.Put(p.data)
		}
		l.progress.Broadcast()
	}
	return batch
}

func (c *linkConn) write(batch []byte) (err error) {
	if len(batch) > 2*maxPiece {
		_, err = sys.WriteCorked(c.Conn, batch)
	} else {
		_, err = c.Write(batch)
	}
	return err
}

// writeFrames writes to c until it is dropped. The socket takes little more than it can send at
// once, so the order of the streams is decided here, as late as possible.
func (l *link) writeFrames(c *linkConn) {
	var batch []byte
	l.mu.Lock()
	defer l.mu.Unlock()
	for slices.Contains(l.conns, c) {
		if batch = l.padLocked(c, l.fillLocked(c, batch[:0])); len(batch) == 0 {
			c.hasWork.Wait()
			continue
		}
		l.mu.Unlock()
		err := c.write(batch)
		l.mu.Lock()
		if err != nil {
			_ = c.SetReadDeadline(time.Now().Add(time.Second)) // readFrames takes what has arrived, and then ends the link
			return
		}
	}
}
