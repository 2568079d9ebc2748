package sys

import (
	"io"
	"net"
	"syscall"
)

// RawUnixConn is RawConn for a Unix socket. They share no code, because an interface would move the callbacks to the heap.
type RawUnixConn struct{ *net.UnixConn }

func (c RawUnixConn) raw() syscall.RawConn {
	raw, _ := c.SyscallConn() // fails only for a nil connection
	return raw
}

func (c RawUnixConn) Read(b []byte) (n int, err error) {
	if c.raw().Read(func(fd uintptr) bool {
		n, err = RawRead(int(fd), b)
		return err != syscall.EAGAIN
	}) != nil {
		return c.UnixConn.Read(b) // for package net's error about the deadline or the closed socket
	}
	if n == 0 && err == nil && len(b) > 0 {
		return 0, io.EOF
	}
	return n, err
}

// RawWrite leaves to package net what the socket does not take at once, and all errors.
func (c RawUnixConn) Write(b []byte) (n int, err error) {
	_ = c.raw().Write(func(fd uintptr) bool {
		n, _ = RawWrite(int(fd), b)
		return true
	})
	if n == len(b) {
		return n, nil
	}
	rest, err := c.UnixConn.Write(b[n:])
	return n + rest, err
}
