package proxy

import (
	"math/rand/v2"
	"os"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/reactor"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"golang.org/x/sys/unix"
)

// choose picks a backend, reserves a connection on it and dials it. It ends the
// connection if there is none.
func (w *worker) choose(c *conn) {
	q := c.query()
	for c.attempts < min(w.settings.Attempts, maxAttempts) {
		now := w.now
		if c.attempts > 0 {
			now = time.Now()
		}
		choice := w.server.router.Pick(q, c.tried, now, rand.Uint64())
		if choice.Lacks != "" {
			w.waitForRight(c, q, choice)
			return
		}
		if choice.Backend == nil {
			break
		}
		if w.dial(c, choice) {
			return
		}
	}
	if !w.waitForBackend(c, q) {
		w.end(c, c.endWithoutBackend(), false)
	}
}

// waitForBackend makes the client wait for a backend that is being restarted. It returns false
// if there is none or the client has waited long enough.
func (w *worker) waitForBackend(c *conn, q route.Query) bool {
	if !c.mayWait(q, w.settings, time.Now()) {
		return false
	}
	c.phase = waitingForBackend
	w.wheel.Set(c.key.id+firstConnTimer, w.tickAfter(retryCheckInterval))
	return true
}

// retry chooses a backend for a waiting client if one may be back. Otherwise the client waits on.
func (w *worker) retry(c *conn) {
	q := c.query()
	switch {
	case c.pair.Failed(reactor.Client):
		w.end(c, endClientReset, true)
	case w.server.router.MayRetry(q, w.now):
		c.attempts, c.tried = 0, nil
		w.choose(c)
	case !w.waitForBackend(c, q):
		w.end(c, c.endWithoutBackend(), false)
	}
}

// dial starts to connect to the choice. It returns false if that failed at once.
func (w *worker) dial(c *conn, choice route.Choice) bool {
	if choice.Backend.Through != "" { // the connection to that POP has no descriptor
		w.handToGoroutines(c, choice)
		return true
	}
	c.startAttempt(choice, time.Now())
	fd, err := beginConnect(choice.Backend.Addr)
	if err != nil {
		w.recordConnectFailure(c, choice, os.NewSyscallError("connect", err))
		return false
	}
	c.phase, c.dialedBackend = connecting, choice.Backend
	c.pair.Join(fd)
	w.control(unix.EPOLL_CTL_ADD, fd, socketEvents|unix.EPOLLOUT, c.eventData(reactor.Backend))
	w.setDeadline(c, c.pickedAt.Add(c.service.connectTimeout(w.settings)))
	return true
}

func (w *worker) recordConnectFailure(c *conn, choice route.Choice, err error) {
	c.connInfo.recordConnectFailure(choice, err, time.Now())
	c.tried = append(c.tried, choice.Slot)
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
	c.phase, c.dialedBackend, c.tried, c.lastActive = relaying, nil, nil, w.now.Sub(w.start)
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
	c.dialedBackend = nil
	closeFD(c.pair.FD(reactor.Backend))
	c.pair.Join(-1)
	w.recordConnectFailure(c, choice, os.NewSyscallError("connect", err))
	w.choose(c)
}
