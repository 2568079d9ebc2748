package proxy

import (
	"net/netip"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"golang.org/x/sys/unix"
)

// conn is one client connection of a worker. It goes through the same steps as a session.
type conn struct {
	connInfo
	pair  reactor.Pair
	key   key
	phase phase

	queued                  bool          // it is in worker.runQueue
	keepAlive               bool          // the backend's socket has keep-alive on
	watchesWritable         bool          // epoll also reports when the client's socket is writable
	halfClosed              bool          // one direction had ended when bytes last moved
	longTimer               bool          // the timer is set for the idle timeout, not for the next sweep
	hasDoubted              bool          // the present connect has raised a doubt
	backendWrites           uint8         // counted up to noDelayWrite
	reportedIn, reportedOut int64         // bytes already added to the backend's counters
	lastOut                 int64         // bytes from the backend at the last call of relay
	lastBytes               int64         // bytes in both directions when they last moved
	lastActive              time.Duration // when they last moved, since the worker's start

	preread       *preread      // what the client sent before a backend was connected; nil if nothing was read
	dialedBackend *mesh.Backend // the backend that is being connected to
}

type phase uint8

const (
	prereading phase = iota // waiting for a PROXY header or a ClientHello
	waitingForRight
	waitingForBackend
	connecting // waiting for a backend's answer
	relaying
	resetting   // the backend reset the connection; the client does not have all bytes yet
	clientEnded // the client's end is not passed on to the backend yet, see mayBeRefused
)

// noDelayWrite is the number of the write to a backend that turns off Nagle's
// algorithm. See sockets.beforeWrite.
const noDelayWrite = 2

// eventData returns the data that epoll reports with events of this side.
func (c *conn) eventData(s reactor.Side) unix.EpollEvent {
	return unix.EpollEvent{Fd: int32(c.key.id<<1) | int32(s), Pad: int32(c.key.generation)}
}

// assign serves an accepted connection, whose peer address is in w.addr. If the workers
// share their listeners, the least loaded worker gets it.
func (w *worker) assign(fd int32) {
	peer := addressOf(&w.addr)
	if w.listeners.shared {
		if to := w.group.leastLoaded(w); to != w {
			to.counters.begin() // before it reads the message, so that the next choice counts this one
			if to.enqueue(message{fd: fd, peer: peer}) {
				return
			}
			to.counters.cancel()
		}
	}
	w.counters.begin()
	w.begin(fd, peer)
}

// begin serves a connection that has been counted.
func (w *worker) begin(fd int32, peer netip.AddrPort) {
	id, generation, c := w.conns.Get()
	*c = conn{key: key{id, generation}}
	routes := w.group.listener.port.routes.Load()
	c.connInfo = connInfo{server: w.server, counters: w.counters, service: routes.tcp, peer: peer, started: w.now, atLoopback: w.group.listener.loopback}
	if c.service == nil {
		c.service = &noService
	}
	c.pair.Init(fd)
	if w.stage == aborting { // the message arrived after the deadline
		w.end(c, endDrained, true)
		return
	}
	header := len(w.settings.Trusted) > 0 && w.settings.trusts(peer.Addr())
	if !header {
		if why := c.admit(); why != endOpen {
			w.end(c, why, true)
			return
		}
	}
	if header || routes.tcp == nil {
		c.preread = newPreread(header)
		w.setDeadline(c, w.now.Add(w.settings.prereadTimeout(c.preread)))
		w.control(unix.EPOLL_CTL_ADD, fd, socketEvents, c.eventData(reactor.Client))
		return
	}
	w.enterService(c)
	// The client's socket comes after the backend's. If epoll reports both at once, the
	// backend is then connected before the client's first bytes are handled.
	if c.key.generation == generation && c.pair.FD(reactor.Client) >= 0 {
		w.control(unix.EPOLL_CTL_ADD, fd, socketEvents, c.eventData(reactor.Client))
	}
}

// setDeadline sets the deadline of the current phase.
func (w *worker) setDeadline(c *conn, deadline time.Time) {
	w.wheel.Set(c.key.id+firstConnTimer, w.tickAt(deadline)+1)
}

// handleReady handles an event of epoll for one side of a connection, depending on the connection's
// phase. It may delay passing the client's end on to the backend, see holdEnd.
func (w *worker) handleReady(c *conn, side reactor.Side, events uint32) {
	c.pair.Ready(side, readiness(events))
	ends := events&(unix.EPOLLRDHUP|unix.EPOLLHUP) != 0
	if ends && side == reactor.Client {
		c.onClientClosed(w.now)
	}
	switch {
	case c.phase == clientEnded:
		w.handleReadyInHold(c, side, ends)
	case c.phase == relaying && side == reactor.Client && ends && w.holdEnd(c):
	case c.phase == relaying:
		w.relay(c)
	case c.phase == prereading:
		w.readPreread(c)
	case c.phase == connecting && side == reactor.Backend:
		w.onConnectEvent(c, events)
	}
}

// relay moves bytes both ways until there are no more or the connection has used up its turn.
func (w *worker) relay(c *conn) {
	w.sockets.conn = c
	switch c.pair.Step(&w.sockets, maxTurnBytes) {
	case reactor.Idle:
	case reactor.More:
		if !c.queued {
			c.queued = true
			w.runQueue = append(w.runQueue, c.key)
		}
	case reactor.Closed:
		w.end(c, endClosed, false)
		return
	case reactor.ClientBroke:
		w.end(c, endClientReset, true)
		return
	case reactor.BackendBroke:
		w.resetWhenSent(c)
		return
	case reactor.BackendGone:
		w.end(c, endBackendReset, false)
		return
	}
	in, out := c.pair.Bytes()
	if out != c.lastOut {
		c.lastOut = out
		c.onBackendData(in, out)
	}
	half := c.pair.Half()
	if in+out != c.lastBytes || half != c.halfClosed {
		c.lastBytes, c.lastActive = in+out, w.now.Sub(w.start)
		if c.longTimer || half != c.halfClosed {
			c.halfClosed = half
			w.setSweepTimer(c)
		}
	}
}

// resetWhenSent ends a connection that the backend reset, as soon as the client has all that
// the backend sent before: the reset would overtake it.
func (w *worker) resetWhenSent(c *conn) {
	if unsentBytes(c.pair.FD(reactor.Client)) == 0 {
		w.end(c, endBackendReset, true)
		return
	}
	if c.phase != resetting {
		c.phase = resetting
		c.lastActive = w.now.Sub(w.start)
	}
	if w.now.Sub(w.start.Add(c.lastActive)) > resetTimeout {
		w.end(c, endBackendReset, true)
		return
	}
	w.wheel.Set(c.key.id+firstConnTimer, w.tickAfter(resetPollInterval))
}

// setSweepTimer sets the timer for the next sweep. The timer is not set again for every byte,
// but when it fires and bytes have moved since.
func (w *worker) setSweepTimer(c *conn) {
	if c.phase != relaying {
		return // the phase has its own deadline
	}
	c.longTimer = false
	w.wheel.Set(c.key.id+firstConnTimer, w.tickAfter(w.settings.sweepInterval()))
}

// expire is called when the timer of a connection fires.
func (w *worker) expire(c *conn) {
	switch c.phase {
	case prereading:
		w.end(c, c.logIncompletePreread(c.preread, os.ErrDeadlineExceeded), false)
		return
	case connecting:
		w.checkConnect(c)
		return
	case waitingForRight:
		return
	case waitingForBackend:
		w.resume(c)
		return
	case resetting:
		w.resetWhenSent(c)
		return
	case clientEnded:
		w.resumeAfterHold(c, false)
		return
	}
	if !c.keepAlive {
		c.keepAlive = true
		setKeepAlive(c.pair.FD(reactor.Backend))
	}
	c.reportAge(w.now)
	moved := c.reportBytes()
	timeout, why := c.service.idleTimeout(w.settings), endIdle
	if linger := w.settings.LingerTimeout; c.halfClosed && linger > 0 && linger < timeout {
		timeout, why = w.settings.LingerTimeout, endLinger
	}
	lastActive := w.start.Add(c.lastActive)
	if w.now.Sub(lastActive) >= timeout {
		w.end(c, why, c.halfClosed) // reset, so that no side takes it for the end of an answer
		return
	}
	in, out := c.pair.Bytes()
	moved = c.checkWait(in, out, w.now.Sub(lastActive)) || moved
	next := lastActive.Add(timeout)
	if soon := w.now.Add(w.settings.sweepInterval()); moved && soon.Before(next) {
		next = soon
	}
	c.longTimer = !moved
	w.wheel.Set(c.key.id+firstConnTimer, w.tickAt(next)+1)
}

// setKeepAlive turns on keep-alive for a backend's socket, like keepAlive does for a
// listener's. Most connections end before they need it, so it is set only on those that last.
func setKeepAlive(fd int32) {
	setSocket(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1)
	setSocket(fd, unix.IPPROTO_TCP, keepIdle, keepAliveSeconds)
	setSocket(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 15)
}

// reportBytes adds the bytes moved since the last report to the backend's counters. It
// returns false if there were none.
func (c *conn) reportBytes() bool {
	in, out := c.pair.Bytes()
	if in == c.reportedIn && out == c.reportedOut {
		return false
	}
	c.slot.Relayed(in-c.reportedIn, out-c.reportedOut)
	c.reportedIn, c.reportedOut = in, out
	return true
}

// end closes a connection. With reset, both sides see a reset, except the one that
// reset the connection itself: the kernel has closed that socket already.
func (w *worker) end(c *conn, why end, reset bool) {
	w.sockets.conn = c
	w.freePreread(c)
	c.pair.Release(&w.sockets)
	if alert := c.alert(why); alert != "" {
		_, _ = w.sockets.Write(c.pair.FD(reactor.Client), []byte(alert)) // best effort: the socket may be full
	}
	for side, broke := range [...]end{reactor.Client: endClientReset, reactor.Backend: endBackendReset} {
		fd := c.pair.FD(reactor.Side(side))
		if fd < 0 {
			continue
		}
		if reset && why != broke {
			resetOnClose(fd)
		}
		closeFD(fd)
	}
	w.wheel.Stop(c.key.id + firstConnTimer)
	if c.slot != nil {
		c.reportBytes()
	}
	in, out := c.pair.Bytes()
	c.finish(why, c.pair.EndedFirst(reactor.Backend), in, out, time.Now())
	w.conns.Put(c.key.id)
	*c = conn{}
	c.pair.Init(-1)
}
