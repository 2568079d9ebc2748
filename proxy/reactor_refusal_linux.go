package proxy

import (
	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"golang.org/x/sys/unix"
)

// holdEnd delays passing the client's end on to the backend if the backend may have refused the
// client. Otherwise it returns false.
func (w *worker) holdEnd(c *conn) bool {
	in, out := c.pair.Bytes()
	if c.pair.EndedFirst(reactor.Backend) || !c.mayBeRefused(in, out, w.now) {
		return false
	}
	if hasUnread(c.pair.FD(reactor.Client)) {
		c.recordRefusal(false, w.now) // the client sent more before it ended
		return false
	}
	c.phase = clientEnded
	w.wheel.Set(c.key.id+firstConnTimer, w.tickAfter(refusalTime))
	return true
}

// handleReadyInHold ends the delay of holdEnd if the backend has ended the connection or sent more, or
// the client has reset it. It ignores other events: Linux may report one segment twice.
func (w *worker) handleReadyInHold(c *conn, side reactor.Side, ends bool) {
	switch {
	case side == reactor.Backend && ends:
		w.resumeAfterHold(c, true)
	case c.pair.Failed(side) || hasUnread(c.pair.FD(side)):
		w.resumeAfterHold(c, false)
	}
}

// hasUnread reports whether the socket has received bytes that were not read yet. If in doubt, it returns true.
func hasUnread(fd int32) bool {
	unread, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
	return err != nil || unread > 0
}

// resumeAfterHold ends the delay of holdEnd: it records whether the backend refused the client, and relays.
func (w *worker) resumeAfterHold(c *conn, refused bool) {
	c.recordRefusal(refused, w.now)
	c.phase = relaying
	w.setSweepTimer(c)
	w.relay(c)
}
