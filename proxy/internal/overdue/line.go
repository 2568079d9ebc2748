package overdue

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

// line is the socket or the link on which a request was sent.
type line struct {
	conn    net.Conn  // nil during a connect
	isAsked bool      // see keepAsking
	dueAt   time.Time // since when each review has found an answer of the socket due; zero if the last one has not
}

// link returns the connection if it goes through another POP, and otherwise nil.
func (l *line) link() dialer.LinkConn { return dialer.LinkOf(l.conn) }

// unanswered returns for how long an answer has been due, at most. It returns 0 if none is.
func (l *line) unanswered() time.Duration {
	if link := l.link(); link != nil {
		return link.Unanswered()
	}
	return sys.Unanswered(dialer.SocketOf(l.conn))
}

// keepAsking makes an answer due on a socket whose request was acknowledged: the kernel sends its first keep-alive
// probe after a second. It gives the socket up no sooner than two minutes later. A link sends pings by itself.
func (l *line) keepAsking(on bool) {
	if on == l.isAsked {
		return
	}
	idle := dialer.KeepIdle
	if l.isAsked, l.dueAt = on, (time.Time{}); on {
		idle = time.Second
	}
	sys.SetKeepIdle(dialer.SocketOf(l.conn), idle)
}

// unansweredSinceAsked returns for how long an answer has been due, at least. For a socket it needs keepAsking.
func (l *line) unansweredSinceAsked(now time.Time) time.Duration {
	if link := l.link(); link != nil {
		return link.Unanswered()
	}
	if !l.isAsked {
		return 0
	}
	quiet := l.unanswered() // it includes the time before the keep-alive probe
	if quiet == 0 {
		l.dueAt = time.Time{}
	} else if l.dueAt.IsZero() {
		l.dueAt = now
	}
	return min(quiet, now.Sub(l.dueAt))
}

// Knock is Host.Probe for an address. It resets the connection in the place of the handshake's last packet, so the
// backend's program does not see it. A refusal is an answer.
func Knock(ctx context.Context, addr netip.AddrPort) error {
	conn, err := (&net.Dialer{KeepAlive: -1, Control: sys.HalfOpen}).DialContext(ctx, "tcp", addr.String())
	netErr, isNet := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		conn.Close()
	case errors.Is(err, syscall.ECONNREFUSED):
	case isNet && netErr.Timeout(), errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return ErrSilent
	default:
		return err
	}
	return nil
}
