//go:build unix

package sys

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// CopyDescriptor returns a copy of the descriptor of an open socket, which the caller
// closes. It can be passed to a child process (os/exec) as it is. With a file
// from package net, os/exec would make the socket blocking, also for this
// process, because both descriptors are the same socket.
func CopyDescriptor(c syscall.Conn) (*os.File, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	var copied int
	var failed error
	if err := raw.Control(func(fd uintptr) { copied, failed = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return nil, err
	}
	if failed != nil {
		return nil, os.NewSyscallError("dup", failed)
	}
	return os.NewFile(uintptr(copied), "socket"), nil
}
