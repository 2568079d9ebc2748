package sys

import (
	"cmp"
	"io"
	"net"
	"syscall"
)

// This file reads and writes non-blocking sockets without telling Go's scheduler about each system call.
// The scheduler would often hand the processor to another thread, which costs more than the call. Goroutines
// still wait in the runtime's poller, so deadlines and Close work as usual.

// RawConn is a TCP connection whose Read and Write use this package.
type RawConn struct {
	*net.TCPConn
	readyFD int // the descriptor during WhenReadable, otherwise -1
}

// NewRawConn wraps a connection.
func NewRawConn(tcp *net.TCPConn) *RawConn { return &RawConn{TCPConn: tcp, readyFD: -1} }

// WrapRaw is NewRawConn for any connection. It returns those unchanged that this package cannot speed up.
func WrapRaw(conn net.Conn) net.Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		return NewRawConn(tcp)
	}
	return conn
}

// raw is not a field, so that the compiler sees the type of its result, and keeps callbacks on the stack.
func (c *RawConn) raw() syscall.RawConn {
	raw, _ := c.SyscallConn() // fails only for a nil connection
	return raw
}

// WhenReadable calls fn at once and each time more arrives, until it returns something other than EAGAIN.
// Meanwhile only fn may call Read, which returns EAGAIN instead of waiting.
func (c *RawConn) WhenReadable(fn func() error) (err error) {
	waitErr := c.raw().Read(func(fd uintptr) bool {
		c.readyFD = int(fd)
		err = fn()
		c.readyFD = -1
		return err != syscall.EAGAIN
	})
	return cmp.Or(waitErr, err)
}

// IsSilent reports whether a socket has received neither bytes nor its end. If it returns false, it may have
// consumed a byte, so close the socket.
func IsSilent(fd int) bool {
	var b [1]byte
	_, err := RawRead(fd, b[:])
	return err == syscall.EAGAIN
}

// AskIfSilent calls ask if the socket IsSilent, and reports whether it has. If ask returns true, it then waits until
// something arrives. The poller reports only what arrives after this call begins, so the check cannot come earlier.
func (c *RawConn) AskIfSilent(ask func() bool) (asked bool) {
	_ = c.raw().Read(func(fd uintptr) (isDone bool) { // the next Read meets the same error
		if asked || !IsSilent(int(fd)) {
			return true
		}
		asked = true
		return !ask()
	})
	return asked
}

func (c *RawConn) Read(b []byte) (n int, err error) {
	if c.readyFD >= 0 {
		n, err = RawRead(c.readyFD, b)
	} else if c.raw().Read(func(fd uintptr) bool {
		n, err = RawRead(int(fd), b)
		return err != syscall.EAGAIN
	}) != nil {
		return c.TCPConn.Read(b) // for package net's error about the deadline or the closed socket
	}
	if n == 0 && err == nil && len(b) > 0 {
		return 0, io.EOF
	}
	return n, err
}

func (c *RawConn) Write(b []byte) (n int, err error) {
	waitErr := c.raw().Write(func(fd uintptr) bool {
		for err = nil; err == nil && n < len(b); {
			var more int
			more, err = RawWrite(int(fd), b[n:])
			n += more
		}
		return err != syscall.EAGAIN
	})
	return n, cmp.Or(waitErr, err)
}
