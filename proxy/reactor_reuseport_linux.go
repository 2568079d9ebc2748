package proxy

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// listenGroup opens listeners at the address of ln until fds has n, one for each
// worker. The kernel spreads the connections among them (SO_REUSEPORT). ln was bound
// without this option, which proves that no other program uses the address; the option
// is set only now. ln itself gets no new connections any more: it is in the runtime's
// poller, which would wake a thread for each.
//
// It returns an error if the address cannot be shared, for example because another
// user's process bound the listener.
func listenGroup(ln *net.TCPListener, fds []int, n int) ([]int, error) {
	existing := len(fds)
	err := control(ln, func(fd int) error {
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1); err != nil {
			return err
		}
		at, err := unix.Getsockname(fd)
		if err != nil {
			return err
		}
		for len(fds) < n {
			newFD, err := listenAt(fd, at)
			if err != nil {
				return err
			}
			fds = append(fds, newFD)
		}
		// If this fails, ln gets a share too. A worker has a copy of it and accepts those.
		_ = spreadBehindFirst(fd, len(fds))
		return nil
	})
	if err != nil && existing == 0 {
		closeAll(fds)
		return nil, err
	}
	return fds, err
}

// listenAt opens a listener at an address with the socket options of like.
func listenAt(like int, at unix.Sockaddr) (fd int, err error) {
	domain, err := unix.GetsockoptInt(like, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return -1, err
	}
	fd, err = unix.Socket(domain, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
	if err != nil {
		return -1, err
	}
	defer func() {
		if err != nil {
			unix.Close(fd)
		}
	}()
	for _, o := range []struct{ level, name int }{
		{unix.SOL_SOCKET, unix.SO_REUSEADDR}, {unix.SOL_SOCKET, unix.SO_REUSEPORT}, {unix.SOL_SOCKET, unix.SO_KEEPALIVE},
		{unix.IPPROTO_TCP, unix.TCP_NODELAY}, {unix.IPPROTO_TCP, keepIdle}, {unix.IPPROTO_TCP, unix.TCP_KEEPINTVL}, {unix.IPPROTO_IPV6, unix.IPV6_V6ONLY},
	} {
		value, err := unix.GetsockoptInt(like, o.level, o.name)
		if err != nil {
			continue // an IPv6 option of an IPv4 socket
		}
		if err := unix.SetsockoptInt(fd, o.level, o.name, value); err != nil {
			return -1, err
		}
	}
	if err := unix.Bind(fd, at); err != nil {
		return -1, err
	}
	return fd, unix.Listen(fd, 4096) // the kernel limits it to somaxconn
}

// spreadBehindFirst makes the kernel pick a random one of the n listeners that joined
// the group after its first one.
func spreadBehindFirst(fd, n int) error {
	const adRandom = -0x1000 + 56 // SKF_AD_OFF + SKF_AD_RANDOM
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: uint32(0x100000000 + adRandom)},
		{Code: unix.BPF_ALU | unix.BPF_MOD | unix.BPF_K, K: uint32(n)},
		{Code: unix.BPF_ALU | unix.BPF_ADD | unix.BPF_K, K: 1},
		{Code: unix.BPF_RET | unix.BPF_A},
	}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_REUSEPORT_CBPF,
		&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})
}

// inheritFDs returns descriptors for listeners that another process opened, and closes lns.
func inheritFDs(lns []*net.TCPListener) (fds []int, err error) {
	for _, ln := range lns {
		fd, cerr := dupFD(ln)
		err = errors.Join(err, cerr)
		if cerr == nil {
			fds = append(fds, fd)
		}
		ln.Close()
	}
	if err != nil {
		closeAll(fds)
		return nil, err
	}
	return fds, nil
}

// dupFD returns a duplicate of ln's descriptor, which the caller closes.
func dupFD(ln *net.TCPListener) (fd int, err error) {
	err = control(ln, func(of int) (err error) {
		fd, err = unix.FcntlInt(uintptr(of), unix.F_DUPFD_CLOEXEC, 0)
		return err
	})
	return fd, err
}

// isClosed reports whether the listener has been closed.
func isClosed(ln *net.TCPListener) bool {
	return errors.Is(control(ln, func(int) error { return nil }), net.ErrClosed)
}

// control calls fn with the descriptor of an open socket.
func control(c syscall.Conn, fn func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	if err := raw.Control(func(fd uintptr) { failed = fn(int(fd)) }); err != nil {
		return err
	}
	return failed
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}
