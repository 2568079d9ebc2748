package proxy

import (
	"net/netip"

	"github.com/edgeproxy/edgeproxy/proxy/internal/queue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
)

// message tells a worker that a wait for a right has ended, gives it a connection that another
// worker accepted, or makes it inspect its connections.
type message struct {
	conn       key
	fd         int32 // of a new connection, if conn is zero
	peer       netip.AddrPort
	inspection *inspection // makes the worker inspect its connections, from this chunk on
	chunk      int
}

// waitForRight waits for a right in a goroutine of its own: few connections ever need one.
func (w *worker) waitForRight(c *conn, step search.Step) {
	c.phase = waitingForRight
	w.wheel.Stop(c.key.id + firstConnTimer)
	w.rightWaits++
	id := c.key
	w.group.running.Go(func() {
		queue.Wait(w.group.listener.cutoff, step, w.server.rights)
		w.enqueue(message{conn: id})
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
		if c := w.conns.Find(m.conn.id, m.conn.generation); c != nil { // otherwise it has ended meanwhile
			w.resume(c)
		}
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
