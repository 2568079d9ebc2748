package testkit

import (
	"errors"
	"net"
)

// Pipe is net.Pipe with a near end that implements dialer.Conn. It can be neither half-closed nor reset.
func Pipe() (near, far net.Conn) {
	near, far = net.Pipe()
	return pipeConn{near}, far
}

type pipeConn struct{ net.Conn }

func (pipeConn) CloseWrite() error   { return errors.ErrUnsupported }
func (pipeConn) SetLinger(int) error { return errors.ErrUnsupported }
