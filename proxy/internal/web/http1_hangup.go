package web

import (
	"errors"
	"os"
	"time"
)

// net/http notices that an HTTP/1 client has left by a read of one byte, which runs beside each request. To begin and to
// abort that read takes a twentieth of a short request's CPU time. So an http1Conn returns from it at once, and does
// the read itself if the request lasts. If net/http makes no such read, or an earlier one, nothing is delayed.

// hangUpDelay is the time at the start of a request in which the end of its client goes unnoticed. It must be well below
// the 100 ms after which package outcome can count a client as one that has given up.
const hangUpDelay = 50 * time.Millisecond

// The states of the watch for a hang-up.
const (
	watchByNetHTTP int32 = iota
	watchMayWait         // the next read of one byte returns at once
	watchWaits           // that read has returned
	watchReads           // watchForHangUp waits for the client
	watchNeedless        // as watchMayWait, but the request has ended
)

// delayWatch is called at the start of a request without a body. The caller must pass the result to endWatch.
func (c *http1Conn) delayWatch() *time.Timer {
	c.watch.Store(watchMayWait)
	return time.AfterFunc(hangUpDelay, c.watchForHangUp)
}

// skipsRead reports whether a read of this length is the watch of net/http, and should return nothing.
func (c *http1Conn) skipsRead(length int) bool {
	return length == 1 && (c.watch.CompareAndSwap(watchMayWait, watchWaits) || c.watch.CompareAndSwap(watchNeedless, watchByNetHTTP))
}

// watchForHangUp waits until the client leaves, it sends its next request, or endWatch is called.
func (c *http1Conn) watchForHangUp() {
	c.watching.Lock()
	defer c.watching.Unlock()
	c.watch.CompareAndSwap(watchMayWait, watchByNetHTTP)
	if !c.watch.CompareAndSwap(watchWaits, watchReads) || c.hasEarly { // an earlier request's watch may have got a byte
		return
	}
	n, err := c.Conn.Read(c.early[:])
	c.hasEarly = n > 0
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.onHangUp()
	}
}

// endWatch returns when only net/http reads from the connection. It is safe to call twice, and does nothing for a nil timer.
func (c *http1Conn) endWatch(timer *time.Timer) {
	if timer == nil {
		return
	}
	timer.Stop()
	if c.watch.Swap(watchNeedless) != watchReads {
		return
	}
	_ = c.SetReadDeadline(pastDeadline) // if it fails, the connection is closed, which also ends the read
	c.watching.Lock()
	defer c.watching.Unlock()
	_ = c.SetReadDeadline(time.Time{})
}
