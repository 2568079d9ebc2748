package fastcgi

import (
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// recheckInterval is for kernels that do not wake a writer when its peer reads.
const recheckInterval = 100 * time.Millisecond

// awaitWorker waits until the peer of a Unix socket has read all that was sent. It returns ECONNRESET if the peer has
// closed before that. Once a body follows, that error could also come from a script that has run.
func awaitWorker(conn net.Conn) error {
	socket, ok := conn.(syscall.Conn)
	if _, isUnix := conn.RemoteAddr().(*net.UnixAddr); !ok || !isUnix {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil // the read of the response reports it
	}
	wasReset := false
	isRead := func(fd uintptr) bool {
		if unread, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ); unread > 1 { // the kernel counts 1 while it wakes the writer
			return false
		}
		errno, _ := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_ERROR)
		wasReset = errno == int(unix.ECONNRESET)
		return true
	}
	for waits := true; waits; waits = errors.Is(raw.Write(isRead), os.ErrDeadlineExceeded) {
		_ = conn.SetWriteDeadline(time.Now().Add(recheckInterval)) // fails only if it is closed
	}
	if wasReset {
		return unix.ECONNRESET
	}
	return conn.SetWriteDeadline(time.Time{})
}
