package proxy

import (
	"net/netip"

	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// message tells a worker the outcome of waiting for a right, gives it a connection that another
// worker accepted, or makes it inspect its connections.
type message struct {
	conn       key
	choice     route.Choice
	fd         int32 // of a new connection, if conn is zero
	peer       netip.AddrPort
	inspection *inspection // makes the worker inspect its connections, from this chunk on
	chunk      int
}

// waitForRight waits for a right in a goroutine of its own: few connections ever need one.
func (w *worker) waitForRight(c *conn, q route.Query, choice route.Choice) {
	c.phase = waitingForRight
	w.wheel.Stop(c.key.id + firstConnTimer)
	w.counters.rightWaits.Add(1)
	w.rightWaits++
	id, tried := c.key, c.tried
	w.group.running.Go(func() {
		w.enqueue(message{conn: id, choice: w.server.waitForRight(w.group.listener.cutoff, q, choice, tried)})
	})
}

// enqueue sends a message to the worker. It is safe for concurrent use and returns
// false if the worker has stopped. A worker does not stop while one of its connections
// waits for a right.
func (w *worker) enqueue(m message) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return false
	}
	w.inbox = append(w.inbox, m)
	w.wakeup.signal()
	return true
}

// tryStop reports whether the worker has nothing left to do. If so, enqueue fails from now on.
func (w *worker) tryStop() bool {
	if w.stage < finishing || w.conns.Len() > 0 || w.rightWaits > 0 {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = len(w.inbox) == 0
	return w.stopped
}

// drainInbox handles the messages: it inspects the connections, serves a connection that another
// worker accepted, or continues a connection that waited for a right.
func (w *worker) drainInbox() {
	w.mu.Lock()
	inbox := w.inbox
	w.inbox = nil
	w.mu.Unlock()
	for _, m := range inbox {
		if m.inspection != nil {
			w.inspect(m.inspection, m.chunk)
			continue
		}
		if m.conn == (key{}) {
			w.begin(m.fd, m.peer)
			continue
		}
		w.rightWaits--
		w.resume(w.conns.Find(m.conn.id, m.conn.generation), m.choice)
	}
}

// resume continues a connection that waited for a right. c is nil if it has ended meanwhile.
func (w *worker) resume(c *conn, choice route.Choice) {
	switch {
	case c == nil && choice.Backend != nil:
		choice.Slot.Release(0)
	case c == nil:
	case choice.Backend == nil:
		w.end(c, c.endWithoutBackend(), false)
	case !w.dial(c, choice):
		w.choose(c)
	}
}

// leastLoaded returns the worker that should serve the next connection: own, which
// accepted it, unless another worker has clearly fewer connections.
func (g *group) leastLoaded(own *worker) *worker {
	least, n := own, own.counters.active.Load()
	for _, w := range g.workers {
		if m := w.counters.active.Load(); m+8+m/8 < n {
			least, n = w, m
		}
	}
	return least
}
