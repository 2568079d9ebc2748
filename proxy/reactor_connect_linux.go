package proxy

import (
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"golang.org/x/sys/unix"
)

// choose follows the steps of the search until it has dialed a backend, waits, or has ended the connection.
func (w *worker) choose(c *conn, now time.Time) {
	q := c.query()
	step := c.nextStep(q, w.settings, now)
	for step.Action == search.Connect && !w.dial(c, step.Choice) {
		step = c.nextStep(q, w.settings, time.Now())
	}
	switch step.Action {
	case search.WaitForPlace:
		w.waitForRight(c, step)
	case search.WaitForBackend:
		c.phase = waitingForBackend
		w.setDeadline(c, step.Until)
	case search.GiveUp:
		w.end(c, c.endWithoutBackend(), false)
	}
}

// resume continues the search of a client that has waited.
func (w *worker) resume(c *conn) {
	switch {
	case w.group.listener.cutoff.Err() != nil:
		w.end(c, endDrained, true)
	case c.pair.Failed(reactor.Client):
		w.end(c, endClientReset, true)
	default:
		w.choose(c, time.Now())
	}
}

// dial starts to connect to the choice. It returns false if that failed at once.
func (w *worker) dial(c *conn, choice route.Choice) bool {
	if b := choice.Backend; b.Through != "" || !b.Transport.IsPlainTCP() || b.RunsPHP() { // only dialBackend knows these
		w.handToGoroutines(c, choice)
		return true
	}
	c.startAttempt(choice, time.Now())
	fd, err := beginConnect(choice.Backend.Addr)
	if err != nil {
		c.recordConnectFailure(choice, os.NewSyscallError("connect", err), time.Now())
		return false
	}
	c.phase, c.dialedBackend, c.hasDoubted = connecting, choice.Backend, false
	c.pair.Join(fd)
	w.control(unix.EPOLL_CTL_ADD, fd, socketEvents|unix.EPOLLOUT, c.eventData(reactor.Backend))
	w.setDeadline(c, c.pickedAt.Add(w.firstCheck(c, choice)))
	return true
}

// choice returns the router's choice that is being dialed.
func (c *conn) choice() route.Choice {
	return route.Choice{Backend: c.dialedBackend, Slot: c.slot, Reason: c.reason}
}

// onConnectEvent is called when a connect has succeeded or failed.
func (w *worker) onConnectEvent(c *conn, events uint32) {
	fd := c.pair.FD(reactor.Backend)
	reset := false
	if events&(unix.EPOLLERR|unix.EPOLLHUP) != 0 {
		errno := socketError(fd)
		// A reset means that the connection was established before.
		if reset = errno == 0 || errno == unix.ECONNRESET || errno == unix.EPIPE; !reset {
			w.tryNext(c, errno)
			return
		}
	} else if events&unix.EPOLLOUT == 0 {
		return
	} else if connectedToItself(fd, c.dialedBackend.Addr) {
		w.tryNext(c, unix.ECONNREFUSED)
		return
	}
	c.recordConnect(route.Query{App: c.service.App, Client: c.peer.Addr()}, c.choice(), max(1, w.now.Sub(c.pickedAt)))
	w.queuePreread(c)
	c.phase, c.dialedBackend, c.lastActive = relaying, nil, w.now.Sub(w.start)
	w.setSweepTimer(c)
	if reset {
		w.end(c, endBackendReset, true)
		return
	}
	w.relay(c)
}

// tryNext gives up the current backend and tries the next one.
func (w *worker) tryNext(c *conn, err error) {
	choice := c.choice()
	w.closeBackend(c)
	c.recordConnectFailure(choice, os.NewSyscallError("connect", err), time.Now())
	w.choose(c, time.Now())
}

// closeBackend ends the connect that is on its way.
func (w *worker) closeBackend(c *conn) {
	c.dialedBackend = nil
	closeFD(c.pair.FD(reactor.Backend))
	c.pair.Join(-1)
}
