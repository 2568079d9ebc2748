package sys

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// RawRead is syscall.Read for a non-blocking socket. It never returns a negative count.
func RawRead(fd int, b []byte) (int, error) { return call(unix.SYS_RECVFROM, fd, b, 0) }

// RawWrite is syscall.Write for a non-blocking socket. It never returns a negative count.
func RawWrite(fd int, b []byte) (int, error) { return call(unix.SYS_SENDTO, fd, b, unix.MSG_NOSIGNAL) }

// call uses recvfrom or sendto, which skip the checks for files that read and write make.
func call(trap uintptr, fd int, b []byte, flags uintptr) (int, error) {
	for {
		n, _, errno := syscall.RawSyscall6(trap, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), flags, 0, 0)
		if errno == 0 {
			return int(n), nil
		} else if errno != unix.EINTR {
			return 0, errno
		}
	}
}

// Unread returns the number of bytes that a socket has received and that were not read yet, or 0 if that is unknown.
func Unread(fd int) int {
	n, _ := unix.IoctlGetInt(fd, unix.SIOCINQ) // 0 after an error
	return n
}
