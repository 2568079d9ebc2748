package upstream

import (
	"context"
	"errors"
	"fmt"
	"net"
)

// Watch follows a request while it waits for the header of its response, and can end that wait.
type Watch interface {
	// Begin is called before the request is sent on conn, which the dialer has made.
	Begin(conn net.Conn, aborter interface{ Abort() bool })
	// End follows each Begin, and reports whether Abort has returned true.
	End(isAnswered bool) (wasAborted bool)
}

var errAborted = errors.New("the backend's machine does not answer")

// ErrAbortedAtHome is the error of a guest that the Watch of its home has ended. It has the text of errAborted, and
// an identity of its own.
var ErrAbortedAtHome = fmt.Errorf("%w", errAborted)

// WasAborted reports whether its Watch has ended a request. The error may be a CancelledError.
func WasAborted(err error) bool {
	if cancelled, ok := err.(CancelledError); ok {
		err = cancelled.error
	}
	return errors.Is(err, errAborted)
}

// headerWait is a ResponseBody whose header has not arrived.
type headerWait ResponseBody

func (w *headerWait) Abort() bool {
	if !(*ResponseBody)(w).endHeaderWait() {
		return false
	}
	_ = w.conn.SetDeadline(pastDeadline) // fails only if it is closed
	return true
}

func (a *Attempt) beginWatch(body *ResponseBody) {
	if a.Watch != nil {
		a.Watch.Begin(body.conn.Conn.(*Conn).Conn, (*headerWait)(body))
	}
}

func (a *Attempt) endWatch(isAnswered bool) (wasAborted bool) {
	return a.Watch != nil && a.Watch.End(isAnswered)
}

// endAborted returns the error of an aborted request. The backend may only pause, so it keeps the slot of a hard limit.
func (a *Attempt) endAborted(body *ResponseBody) error {
	if body.detach() && a.KeepsSlot && body.sent.Load() {
		return CancelledError{errAborted, body.conn}
	}
	Reset(body.conn.Conn)
	return errAborted
}

// streamWatch is the Watch of an HTTP/2 request, which http.Transport can send on several connections in turn.
type streamWatch struct {
	watch    Watch // may be nil
	cancel   context.CancelCauseFunc
	hasBegun bool
}

func (w *streamWatch) begin(c *h2cConn) {
	if w.end(false); w.watch != nil {
		w.hasBegun = true
		w.watch.Begin(c.Conn.(*Conn).Conn, w)
	}
}

func (w *streamWatch) end(isAnswered bool) (wasAborted bool) {
	hasBegun := w.hasBegun
	w.hasBegun = false
	return hasBegun && w.watch.End(isAnswered)
}

func (w *streamWatch) Abort() bool { w.cancel(errAborted); return true }

// WatchedReader reads a response that the caller passes on as it is. So its Watch ends with the first byte.
type WatchedReader struct {
	conn  net.Conn
	watch Watch // nil after the first Read
}

// NewWatchedReader begins a watch, which may be nil. Call it before the request is sent, and then call Read.
func NewWatchedReader(conn net.Conn, watch Watch) *WatchedReader {
	if watch != nil {
		watch.Begin(conn.(*Conn).Conn, deadlineAborter{conn})
	}
	return &WatchedReader{conn, watch}
}

// Read returns no byte and an error for WasAborted if the watch has ended the request.
func (r *WatchedReader) Read(p []byte) (int, error) {
	n, err := r.conn.Read(p)
	if watch := r.watch; watch != nil {
		if r.watch = nil; watch.End(n > 0) {
			return 0, errAborted
		}
	}
	return n, err
}

type deadlineAborter struct{ conn net.Conn }

func (a deadlineAborter) Abort() bool { return a.conn.SetDeadline(pastDeadline) == nil }
