//go:build !linux

package sys

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// RawRead is syscall.Read for a non-blocking socket. It never returns a negative count.
func RawRead(fd int, b []byte) (int, error) { return call(syscall.Read, fd, b) }

// RawWrite is syscall.Write for a non-blocking socket. It never returns a negative count.
func RawWrite(fd int, b []byte) (int, error) { return call(syscall.Write, fd, b) }

func call(fn func(int, []byte) (int, error), fd int, b []byte) (int, error) {
	for {
		if n, err := fn(fd, b); err != syscall.EINTR {
			return max(n, 0), err
		}
	}
}

// Unread returns the number of bytes that a socket has received and that were not read yet, or 0 if that is unknown.
func Unread(fd int) int {
	const fionread = 0x4004667f            // of macOS and the BSDs
	n, _ := unix.IoctlGetInt(fd, fionread) // 0 after an error
	return n
}
