package proxy

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// bufferSize is the most that one read takes. A read that fills it indicates a bulk
// transfer, for which pump changes to splice.
const bufferSize = 16 << 10

const (
	resetTimeout      = 5 * time.Second       // for a client to receive what the backend sent before it reset the connection
	resetPollInterval = 10 * time.Millisecond // between two checks for that
)

// buffers are borrowed only while bytes are in flight.
var buffers = sync.Pool{New: func() any { b := make([]byte, bufferSize); return &b }}

// socket is one side of a session. Both directions use its descriptor; the one that
// ends last closes it.
type socket struct {
	connection
	raw syscall.RawConn // to wait until it is readable or writable
	fd  int             // -1 for a connection with TLS, of the Overlay or of Links
}

// initFD finds the descriptor. It returns an error if the socket is closed.
func (s *socket) initFD() error {
	conn, ok := s.connection.(syscall.Conn)
	if !ok {
		s.fd = -1
		return nil
	}
	var err error
	if s.raw, err = conn.SyscallConn(); err != nil {
		return err
	}
	return s.raw.Control(func(fd uintptr) { s.fd = int(fd) })
}

// direction moves the bytes of one direction of a session.
type direction struct {
	session        *session
	src, dst       *socket
	phase          atomic.Uint32 // reading, writing or srcEnded
	offered        atomic.Int32  // bytes, including those of a write that has not returned
	foundEmpty     atomic.Bool   // a read found nothing since the last sweep
	endIfSrcBreaks end           // how the session ends if src breaks
	endIfDstBreaks end           // how the session ends if dst breaks
	bytes          atomic.Int64  // written to dst
	reportedBytes  int64         // how many of bytes the backend's counters have
	useSplice      bool          // the last wake-up moved enough to use splice at the next
	err            error         // why pump ended
}

const (
	reading  uint32 = iota // or waiting until src is readable
	writing                // waiting until dst is writable
	srcEnded               // src has sent its FIN, which is passed on to dst
)

func (d *direction) init(c *session, src, dst *socket, srcBroke, dstBroke end) {
	d.session, d.src, d.dst, d.endIfSrcBreaks, d.endIfDstBreaks = c, src, dst, srcBroke, dstBroke
}

// opposite returns the direction that writes to src.
func (d *direction) opposite() *direction {
	if d == &d.session.up {
		return &d.session.down
	}
	return &d.session.up
}

// takeUnreported returns the number of bytes moved since the last call.
func (d *direction) takeUnreported() int64 {
	n := d.bytes.Load()
	delta := n - d.reportedBytes
	d.reportedBytes = n
	return delta
}

// beginWrite is called before n bytes are written to dst. It returns the number of bytes that the opposite direction
// has written or is writing: an answer can arrive before the write of its question has returned.
func (d *direction) beginWrite(n int) (before int64) {
	d.offered.Store(clip32(d.bytes.Load() + int64(n)))
	return max(d.opposite().bytes.Load(), int64(d.opposite().offered.Load()))
}

// countDelivered counts n bytes written to dst. before is the result of beginWrite, because
// dst can answer before countDelivered is called.
func (d *direction) countDelivered(n, before int64) {
	if out := d.bytes.Add(n); n > 0 && d == &d.session.down {
		d.session.onBackendData(before, out)
	}
}

// run moves bytes until src ends or one of the sockets breaks, then passes that on.
//
// io.Copy would hold a buffer, or on Linux a pipe (two more descriptors), while it
// waits. run waits until src is readable and borrows only then. All of this happens
// inside one RawConn.Read, which calls pump again after each wait: readiness that
// arrives meanwhile is not lost, and nothing is allocated per chunk. The stack between
// run and the system calls is kept small: a stack that never grows beyond Go's minimum
// halves the memory of an idle connection.
func (d *direction) run() {
	if d.src.fd < 0 {
		d.finish(d.copyInProcess())
		return
	}
	err := d.src.raw.Read(d.pump)
	for errors.Is(err, os.ErrDeadlineExceeded) && d.session.endReason.Load() == uint32(endOpen) { // see readAgainAtUrgentData
		_ = d.src.SetReadDeadline(time.Time{})
		err = d.src.raw.Read(d.pump) // notices if the session has ended meanwhile
	}
	if d.err != nil {
		err = d.err
	}
	d.finish(err)
}

func (d *direction) finish(err error) {
	c := d.session
	defer c.listener.serving.Done()
	defer c.endDirection()
	if d == &c.down && c.backendBroke.Load() {
		return // that was the rest: endDirection ends the session
	}
	if err == io.EOF {
		if d == &c.up {
			c.onClientClosed(time.Now())
		}
		if d == &c.up && c.mayBeRefused(c.up.bytes.Load(), c.down.bytes.Load(), time.Now()) {
			c.holdEnd()
		}
		d.phase.Store(srcEnded)
		if c.openDirections.Load() == 1 {
			if secure, ok := d.dst.connection.(*tlsConn); ok {
				_ = secure.CloseWrite() // fails if the client has gone, which is a normal end
			}
			return // the other direction ended before: closing the sockets sends the FIN
		}
		if d == &c.down && c.up.phase.Load() != srcEnded { // otherwise it only follows the client's end
			c.backendFirst = true
		}
		// If dst is no longer connected, the opposite direction, which reads dst, reports why.
		if err = d.dst.closeWrite(); err == nil || err == syscall.ENOTCONN {
			return
		}
		err = &writeError{err}
	}
	// If the session was ended from outside, the reason is already set and end changes nothing.
	_, writing := err.(*writeError)
	switch {
	case writing && d == &c.up && c.openDirections.Load() == 2:
		c.backendBroke.Store(true) // the other direction delivers what the backend sent before
	case writing:
		c.end(d.endIfDstBreaks, true)
	case d == &c.down:
		c.waitUntilSent()
		c.end(d.endIfSrcBreaks, true)
	default:
		c.end(d.endIfSrcBreaks, true)
	}
}

// holdEnd waits until the backend ends the connection too, for up to refusalTime.
func (c *session) holdEnd() {
	begun := time.Now()
	for c.openDirections.Load() == 2 && time.Since(begun) < refusalTime {
		<-time.After(refusalTime / 10)
	}
	c.recordRefusal(c.openDirections.Load() < 2 && c.backendFirst, time.Now())
}

// writeError marks an error of dst, as opposed to src.
type writeError struct{ err error }

func (e *writeError) Error() string { return e.err.Error() }
