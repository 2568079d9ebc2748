package node

import (
	"cmp"
	"context"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// listenBeside listens at an address that overlaps that of old, as :8180 overlaps 127.0.0.1:8180. The old process
// keeps its listener until the upgrade has succeeded. The kernel allows that if both sockets have SO_REUSEPORT
// and belong to the same user.
func listenBeside(ctx context.Context, old *net.TCPListener, addr string) (*net.TCPListener, error) {
	raw, err := old.SyscallConn()
	if err != nil {
		return nil, err
	}
	if err := reusePort(raw); err != nil {
		return nil, err
	}
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return reusePort(c) }}
	lc.SetMultipathTCP(false) // like the other listeners
	ln, err := lc.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return ln.(*net.TCPListener), nil
}

func reusePort(c syscall.RawConn) error {
	var setErr error
	err := c.Control(func(fd uintptr) { setErr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
	return cmp.Or(err, setErr)
}
