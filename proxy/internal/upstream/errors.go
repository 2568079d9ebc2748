package upstream

import (
	"errors"
	"os"
	"time"
)

// UnsentError means that a request has not reached the backend, so any request may be sent again.
type UnsentError struct{ error }

// Unsent returns err as an UnsentError.
func Unsent(err error) error { return UnsentError{err} }

// PooledError means that a safe request has failed on a pooled connection. The backend may have broken, or may only
// have closed the connection in that moment.
type PooledError struct{ error }

// Cause returns the error of the connection.
func (e PooledError) Cause() error { return e.error }

// CancelledError means that the client has left or a job has timed out, and that the backend may still work on the
// request. Its connection is open, so the caller must call AwaitBackend.
type CancelledError struct {
	error
	conn *keptConn
}

// AwaitBackend half-closes the connection, and waits until the backend responds or closes, at most for limit.
// Then it closes the connection.
func (e CancelledError) AwaitBackend(limit time.Duration) (timedOut bool) {
	c := e.conn
	defer c.Close()
	if c.SetDeadline(time.Now().Add(limit)) != nil || CloseWrite(c.Conn) != nil { // with TLS, a half-close can block
		return false
	}
	_, err := c.in.Peek(1) // any result ends the wait
	return errors.Is(err, os.ErrDeadlineExceeded)
}
