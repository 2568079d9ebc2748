package admin

import (
	"container/list"
	"net"
	"net/http"
	"sync"
)

// connectionLimit limits the open connections of an HTTP server. At the limit, a new connection
// replaces the one that has waited longest for a request, so that silent clients cannot lock
// operators out. If all connections have a request, the new one is closed.
type connectionLimit struct {
	max int // 0: no limit

	mu      sync.Mutex
	open    map[net.Conn]*list.Element // the element in waiting; nil during a request
	waiting list.List                  // of net.Conn, the longest wait first
}

func newConnectionLimit(max int) *connectionLimit {
	return &connectionLimit{max: max, open: map[net.Conn]*list.Element{}}
}

// onStateChange is the server's ConnState.
func (l *connectionLimit) onStateChange(conn net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.removeLocked(conn) && state != http.StateNew {
		return // closed because of the limit
	}
	switch state {
	case http.StateNew, http.StateIdle:
		l.open[conn] = l.waiting.PushBack(conn)
	case http.StateActive:
		l.open[conn] = nil
	}
	if l.max > 0 && len(l.open) > l.max {
		oldest := l.waiting.Front().Value.(net.Conn)
		l.removeLocked(oldest)
		if c, ok := oldest.(*plainOrTLSConn); ok {
			oldest = c.Conn // closing TLS may wait for the client
		}
		_ = oldest.Close()
	}
}

// removeLocked stops counting a connection. It returns false if the connection was not counted.
func (l *connectionLimit) removeLocked(conn net.Conn) bool {
	element, ok := l.open[conn]
	if element != nil {
		l.waiting.Remove(element)
	}
	delete(l.open, conn)
	return ok
}
