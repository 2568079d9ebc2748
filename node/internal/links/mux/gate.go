package mux

import (
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/backlog"
)

// awaitTurn waits at the overload gate of a backend. Before a wait it answers "connected", as the kernel does for a
// connection in the listen queue. Otherwise the peer would count a connect timeout against the backend.
func (t *Mux) awaitTurn(c *clientConn, to destination) (isAnswered bool, err error) {
	if t.cfg.Gate == nil {
		return false, nil
	}
	gate := t.cfg.Gate(to.id)
	if gate == nil {
		return false, nil
	}
	client, leave := context.WithCancel(context.Background())
	to.stopWaiting = leave
	c.afterEnd(leave)
	turn, err := gate.Enter(client, func() {
		isAnswered = true
		t.addRelayed(c, to)
		c.setReadAhead(to.endpoint.Transport.IsSocket()) // the peer cancels such an upload only after its last byte
		_, _ = c.Write([]byte{answerConnected})          // if it fails, the stream has ended
	})
	if isAnswered {
		c.setReadAhead(false)
		t.removeRelayed(c)
	}
	request := &gatedRequest{turn: turn}
	context.AfterFunc(client, request.onClientEnd)
	c.gated = request
	return isAnswered, err
}

// limitHandshake resets a client if its TLS backend at a loopback port sends nothing within the connect timeout.
// The peer cannot do that, because it cannot tell a hung backend from a wait at the gate.
func limitHandshake(c *clientConn, to destination) {
	if to.endpoint.Transport.IsTLS() && to.endpoint.Addr.Addr().IsLoopback() {
		c.handshake = time.AfterFunc(to.timeout, func() { resetOnError(c, to.conn, os.ErrDeadlineExceeded) })
	}
}

func (c *clientConn) stopHandshakeTimer() {
	if c.handshake != nil {
		c.handshake.Stop()
		c.handshake = nil
	}
}

// gatedRequest tells a gate what becomes of a request. A link does not read HTTP, so it goes by the order of events:
// the client has left if its side ends before the backend's first data, or if more data follows.
type gatedRequest struct {
	turn                   backlog.Turn
	responded, clientEnded atomic.Bool
	left                   sync.Once
}

func (r *gatedRequest) onClientEnd() {
	r.clientEnded.Store(true)
	if !r.responded.Load() {
		r.left.Do(r.turn.Left)
	}
}

func (r *gatedRequest) onBackendData() {
	if !r.responded.Swap(true) {
		r.turn.Responded()
	}
	if r.clientEnded.Load() {
		r.left.Do(r.turn.Left)
	}
}
