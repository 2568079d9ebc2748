package admin

import (
	"net"
	"net/http"
	"testing"
)

type closableConn struct {
	net.Conn
	closed bool
}

func (c *closableConn) Close() error { c.closed = true; return nil }

func TestConnectionLimit(t *testing.T) {
	limit := newConnectionLimit(2)
	open := func(states ...http.ConnState) *closableConn {
		c := &closableConn{}
		for _, state := range append([]http.ConnState{http.StateNew}, states...) {
			limit.onStateChange(c, state)
		}
		return c
	}
	watcher, idle := open(http.StateActive), open(http.StateActive, http.StateIdle)
	operator := open(http.StateActive)
	if watcher.closed || !idle.closed || operator.closed {
		t.Errorf("closed: watcher %t, idle %t, operator %t; want only the idle one", watcher.closed, idle.closed, operator.closed)
	}
	limit.onStateChange(idle, http.StateClosed)
	if !open().closed {
		t.Error("a third connection stays open beside two requests")
	}
	limit.onStateChange(watcher, http.StateClosed)
	if open().closed || operator.closed {
		t.Error("a connection is closed although one has ended")
	}
}
