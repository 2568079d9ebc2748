package dialer

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"
)

// Conn is a connection with a backend.
type Conn interface {
	net.Conn
	// CloseWrite tells the backend that no more data follows.
	CloseWrite() error
	// SetLinger with 0 makes Close reset the connection, if it can be reset.
	SetLinger(seconds int) error
}

// KernelConn is a Conn whose data can also be read from its descriptor.
type KernelConn interface {
	Conn
	syscall.Conn
}

// SilenceReporter is a Conn that a pool can check without a descriptor, and without a goroutine that reads it.
type SilenceReporter interface {
	// IsSilent reports at once whether neither data nor an end has arrived. After false, the connection must be closed.
	IsSilent() bool
}

// CarrierOf returns the POP through which a Dialer has made a connection, or "" if it is direct.
func CarrierOf(conn net.Conn) string {
	switch c := conn.(type) {
	case *tlsConn:
		return CarrierOf(c.below.Conn)
	case interface{ Peer() string }:
		return c.Peer()
	}
	return ""
}

// ErrLinkEnded is the cause of each error of a LinkConn whose link has ended. The backend may still work.
var ErrLinkEnded = errors.New("the link to the other POP has ended")

// LinkConn is a connection through another POP, with the state of its link.
type LinkConn interface {
	LinkID() uint32
	// Ping makes an answer of the other POP due, unless one is. It does not block.
	Ping()
	// Unanswered returns for how long an answer has been due, or 0.
	Unanswered() time.Duration
}

// LinkOf returns the LinkConn of a connection that a Dialer has made, or nil if it is direct.
func LinkOf(conn net.Conn) LinkConn {
	if c, ok := conn.(*tlsConn); ok {
		conn = c.below.Conn
	}
	link, _ := conn.(LinkConn)
	return link
}

// SocketOf returns the socket of a connection that a Dialer has made, or nil if it has none, as through another POP.
func SocketOf(conn net.Conn) net.Conn {
	switch c := conn.(type) {
	case directTLSConn:
		return c.socket
	case *tlsConn:
		return SocketOf(c.below.Conn)
	case syscall.Conn:
		return conn
	}
	return nil
}

// asConn converts the result of a connect.
func asConn(conn net.Conn, err error) (Conn, error) {
	if err != nil {
		return nil, err
	}
	complete, ok := conn.(Conn)
	if !ok {
		conn.Close()
		return nil, fmt.Errorf("internal error: a connection of type %T cannot be half-closed or reset", conn)
	}
	return complete, nil
}
