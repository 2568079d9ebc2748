package web

import (
	"context"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
)

// A request does not enter a connection to a machine that may be dead, and a read leaves one that is. Package overdue
// finds that out. For a guest, this POP watches only the link to its home, and the home does the rest. A home repeats
// no read itself: the guest's POP knows whether that has been repeated already, and has other regions.

var errInterrupted = upstream.Unsent(overdue.ErrInterrupted)

// silenceWatch watches the machine of a reserved backend for one request: an outbound, or a guest at its home.
type silenceWatch struct {
	server   *Server
	reserved *reservation
	request  watchedRequest
}

// watchedRequest describes itself only when asked, because most backends need no watch.
type watchedRequest interface {
	// overdueClient returns all fields but Choice.
	overdueClient() overdue.Client
}

// client describes the request at its reserved backend. After too many moves it stays there.
func (w silenceWatch) client() overdue.Client {
	c := w.request.overdueClient()
	c.Choice, c.IsBound = w.reserved.choice, c.IsBound || !w.mayMove()
	return c
}

func (w silenceWatch) mayMove() bool { return w.reserved.moves < overdue.MaxMoves }

// isOn reports whether the reserved backend needs a watch.
func (w silenceWatch) isOn() bool { return w.server.cfg.Overdue.Watches(w.reserved.choice.Backend) }

// isInDoubt reports whether the request must be held. A guest that has been sent cannot be.
func (w silenceWatch) isInDoubt(now time.Time) bool {
	return w.reserved.choice.Guest == nil && w.server.cfg.Overdue.IsInDoubt(w.reserved.choice, now)
}

// hold waits while the reserved backend is in doubt, and can swap it. It returns false if the request should give it up.
func (w silenceWatch) hold(ctx context.Context) bool {
	r := w.reserved
	action, other := w.server.cfg.Overdue.Hold(ctx, new(w.client()))
	if action == silence.Swap {
		w.server.queues.Release(r.choice, 0)
		r.choice, r.waitedInTurn = other, false
		r.moves++
	}
	return action != silence.GiveUp
}

// provesSilent probes the machine of the reserved backend, and reports whether that does not answer.
func (w silenceWatch) provesSilent(ctx context.Context) bool {
	return w.reserved.choice.Guest == nil && w.isOn() && w.server.cfg.Overdue.ProvesSilent(ctx, new(w.client()))
}

// dial calls connect. With mayAbort, it returns errInterrupted if the request should leave the reserved backend.
func (w silenceWatch) dial(ctx context.Context, mayAbort bool, connect func(context.Context) (net.Conn, error)) (conn net.Conn, err error) {
	if !w.isOn() {
		return connect(ctx)
	}
	err = w.server.cfg.Overdue.NewWait(w.client(), mayAbort && w.mayMove()).Dial(ctx, func(ctx context.Context) (err error) {
		conn, err = connect(ctx)
		return err
	})
	if err == overdue.ErrInterrupted {
		return nil, errInterrupted
	}
	return conn, err
}

// watchBackend returns the watch for a request to the reserved backend, or nil. Only with mayAbort can that end the request.
func (w silenceWatch) watchBackend(mayAbort bool) upstream.Watch {
	if !w.isOn() {
		return nil
	}
	return w.server.cfg.Overdue.NewWait(w.client(), mayAbort)
}

// watchHome is watchBackend for a guest at the POP that has sent it.
func (w silenceWatch) watchHome(mayAbort bool) upstream.Watch {
	if !mayAbort || !w.isOn() {
		return nil
	}
	return w.server.cfg.Overdue.NewGuestWait(w.client())
}
