package dialer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/sys"
)

// Sockets decides which Unix sockets may be used.
type Sockets interface {
	// WithSocket calls connect with a name of the socket at path, if that is allowed. Its error has a remedy.
	WithSocket(path string, connect func(name string) error) error
}

const maxBacklogPause = 50 * time.Millisecond

// DialSocket connects to a Unix socket. It waits while the socket's backlog is full, as TCP does by itself.
func (d *Dialer) DialSocket(ctx context.Context, path string) (net.Conn, error) {
	if d.Sockets == nil {
		return nil, errors.New("this program allows no Unix sockets as backends")
	}
	var conn *net.UnixConn
	connect := func(name string) (err error) {
		conn, err = net.DialUnix("unix", nil, &net.UnixAddr{Name: name})
		return errors.Unwrap(err) // the name means nothing to people
	}
	for pause := time.Millisecond; ; pause = min(2*pause, maxBacklogPause) {
		switch err := d.Sockets.WithSocket(path, connect); {
		case err == nil:
			return unixConn{sys.RawUnixConn{UnixConn: conn}}, nil
		case !errors.Is(err, syscall.EAGAIN):
			return nil, err
		case !loops.Sleep(ctx, pause):
			return nil, fmt.Errorf("the socket's backlog is full: %w", ctx.Err())
		}
	}
}

type unixConn struct{ sys.RawUnixConn }

// SetLinger does nothing: a Unix socket has no reset.
func (unixConn) SetLinger(int) error { return nil }

// HangupIsReset reports whether POLLHUP on a half-open connection means that it was reset. A Unix socket has that
// event after each close.
func HangupIsReset(conn net.Conn) bool {
	_, isUnix := conn.(unixConn)
	return !isUnix
}
