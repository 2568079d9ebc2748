package proxy

import (
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"unsafe"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
	"golang.org/x/sys/unix"
)

// The reactor's sockets never block, so their system calls bypass Go's scheduler
// (RawSyscall): informing it costs more than some of the calls.

// sockets implements reactor.Sockets for a worker.
type sockets struct {
	worker  *worker
	conn    *conn // the connection that is being relayed
	scratch [bufferSize]byte
}

// outcomeOf translates the result n and the error of a system call.
func outcomeOf(n uintptr, errno syscall.Errno) (int, reactor.Outcome) {
	switch errno {
	case 0:
		return int(n), reactor.Moved
	case unix.EAGAIN:
		return 0, reactor.Wait
	case unix.EINVAL, unix.ENOSYS, unix.EPERM, unix.EOPNOTSUPP: // splice: not supported by this socket, kernel or sandbox
		return 0, reactor.Unfit
	}
	return 0, reactor.Broken
}

func (s *sockets) Read(fd int32, b []byte) (int, reactor.Outcome) {
	n, err := sys.RawRead(int(fd), b)
	if n == 0 && err == nil {
		return 0, reactor.End
	}
	errno, _ := err.(syscall.Errno)
	return outcomeOf(uintptr(n), errno)
}

func (s *sockets) Write(fd int32, b []byte) (int, reactor.Outcome) {
	s.beforeWrite(fd)
	n, err := sys.RawWrite(int(fd), b)
	errno, _ := err.(syscall.Errno)
	if errno == 0 && n < len(b) || errno == unix.EAGAIN {
		s.watchWritable(fd)
	}
	return outcomeOf(uintptr(n), errno)
}

func (s *sockets) Fill(p reactor.Pipe, fd int32) (int, reactor.Outcome) {
	s.worker.spliced = true
	n, errno := splice(fd, p.W, pipeSize)
	if n == 0 && errno == 0 {
		return 0, reactor.End
	}
	return outcomeOf(n, errno)
}

func (s *sockets) Drain(p reactor.Pipe, n int, fd int32) (int, reactor.Outcome) {
	s.beforeWrite(fd)
	m, errno := splice(p.R, fd, n)
	if errno == unix.EAGAIN {
		s.watchWritable(fd)
	}
	return outcomeOf(m, errno)
}

func splice(from, to int32, n int) (uintptr, syscall.Errno) {
	for {
		m, _, errno := syscall.RawSyscall6(unix.SYS_SPLICE, uintptr(from), 0, uintptr(to), 0, uintptr(n), unix.SPLICE_F_NONBLOCK|unix.SPLICE_F_MOVE)
		if errno != unix.EINTR {
			return m, errno
		}
	}
}

// beforeWrite turns off Nagle's algorithm before the second write to a backend. The
// first write leaves at once anyway, and many connections have no other.
func (s *sockets) beforeWrite(fd int32) {
	if c := s.conn; c.backendWrites != noDelayWrite && fd == c.pair.FD(reactor.Backend) {
		if c.backendWrites++; c.backendWrites == noDelayWrite {
			setSocket(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
		}
	}
}

// watchWritable makes epoll report when the client's socket is writable again. Few connections
// need that. The backend's socket is always watched, because the same event ends its connect.
func (s *sockets) watchWritable(fd int32) {
	if c := s.conn; !c.watchesWritable && fd == c.pair.FD(reactor.Client) {
		c.watchesWritable = true
		s.worker.control(unix.EPOLL_CTL_MOD, fd, socketEvents|unix.EPOLLOUT, c.eventData(reactor.Client))
	}
}

func (s *sockets) Shut(fd int32) reactor.Outcome {
	_, _, errno := syscall.RawSyscall(unix.SYS_SHUTDOWN, uintptr(fd), unix.SHUT_WR, 0)
	if errno != 0 && errno != unix.ENOTCONN { // a read then returns the reason
		return reactor.Broken
	}
	return reactor.Moved
}

func (s *sockets) Scratch() []byte     { return s.scratch[:] }
func (s *sockets) Buffer() *[]byte     { return buffers.Get().(*[]byte) }
func (s *sockets) PutBuffer(b *[]byte) { buffers.Put(b) }

func (s *sockets) Pipe() (reactor.Pipe, bool) {
	p, err := pipes.get()
	if err != nil {
		return reactor.Pipe{}, false // use the buffer instead
	}
	return reactor.Pipe{R: int32(p.r), W: int32(p.w)}, true
}

func (s *sockets) PutPipe(rp reactor.Pipe, left int) {
	p := pipe{int(rp.R), int(rp.W)}
	if left > 0 {
		pipes.discard(p)
		return
	}
	pipes.put(p)
}

// setSocket sets a socket option. It ignores errors: the connection works without the option.
func setSocket(fd int32, level, name int, value int32) {
	_, _, _ = syscall.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), uintptr(level), uintptr(name), uintptr(unsafe.Pointer(&value)), 4, 0)
}

// resetOnClose makes close send a reset and discard unsent data.
func resetOnClose(fd int32) {
	linger := [2]int32{1, 0}
	_, _, _ = syscall.RawSyscall6(unix.SYS_SETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_LINGER, uintptr(unsafe.Pointer(&linger)), 8, 0)
}

func closeFD(fd int32) { _, _, _ = syscall.RawSyscall(unix.SYS_CLOSE, uintptr(fd), 0, 0) }

// socketError returns the pending error of a socket and clears it.
func socketError(fd int32) syscall.Errno {
	n, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_ERROR)
	if err != nil {
		return unix.EBADF
	}
	return syscall.Errno(n)
}

// accept accepts a connection from a listener and stores the peer's address in sa.
func accept(ln int, sa *unix.RawSockaddrAny) (fd int32, errno syscall.Errno) {
	size := uint32(unsafe.Sizeof(*sa))
	n, _, errno := syscall.RawSyscall6(unix.SYS_ACCEPT4, uintptr(ln), uintptr(unsafe.Pointer(sa)), uintptr(unsafe.Pointer(&size)),
		unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0, 0)
	return int32(n), errno
}

// addressOf converts an address from the kernel. It allocates only for link-local addresses.
func addressOf(sa *unix.RawSockaddrAny) netip.AddrPort {
	switch sa.Addr.Family {
	case unix.AF_INET:
		in := (*unix.RawSockaddrInet4)(unsafe.Pointer(sa))
		return netip.AddrPortFrom(netip.AddrFrom4(in.Addr), swapBytes(in.Port))
	case unix.AF_INET6:
		in := (*unix.RawSockaddrInet6)(unsafe.Pointer(sa))
		addr := netip.AddrFrom16(in.Addr)
		if in.Scope_id != 0 { // link-local addresses are rare
			zone := strconv.Itoa(int(in.Scope_id))
			if link, err := net.InterfaceByIndex(int(in.Scope_id)); err == nil {
				zone = link.Name
			}
			addr = addr.WithZone(zone)
		}
		return netip.AddrPortFrom(addr.Unmap(), swapBytes(in.Port))
	}
	return netip.AddrPort{}
}

// swapBytes converts a port between network and host byte order.
func swapBytes(port uint16) uint16 {
	b := *(*[2]byte)(unsafe.Pointer(&port))
	return uint16(b[0])<<8 | uint16(b[1])
}

// beginConnect opens a socket and starts to connect it.
func beginConnect(to netip.AddrPort) (fd int32, err error) {
	var sa unix.RawSockaddrInet6
	size := uintptr(unix.SizeofSockaddrInet6)
	if addr := to.Addr().Unmap(); addr.Is4() {
		in := (*unix.RawSockaddrInet4)(unsafe.Pointer(&sa))
		*in = unix.RawSockaddrInet4{Family: unix.AF_INET, Port: swapBytes(to.Port()), Addr: addr.As4()}
		size = unix.SizeofSockaddrInet4
	} else {
		sa = unix.RawSockaddrInet6{Family: unix.AF_INET6, Port: swapBytes(to.Port()), Addr: addr.As16()}
		if zone := addr.Zone(); zone != "" {
			link, err := net.InterfaceByName(zone)
			if err != nil {
				return -1, err
			}
			sa.Scope_id = uint32(link.Index)
		}
	}
	n, _, errno := syscall.RawSyscall(unix.SYS_SOCKET, uintptr(sa.Family), unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
	if errno != 0 {
		return -1, errno
	}
	_, _, errno = syscall.RawSyscall(unix.SYS_CONNECT, n, uintptr(unsafe.Pointer(&sa)), size)
	if errno != 0 && errno != unix.EINPROGRESS {
		closeFD(int32(n))
		return -1, errno
	}
	return int32(n), nil
}

// connectedToItself reports whether the socket is connected to itself. The kernel does
// that if a connect goes to a free local port and it picks the same port for the socket.
func connectedToItself(fd int32, to netip.AddrPort) bool {
	if !to.Addr().Unmap().IsLoopback() || to.Port() < 32768 { // the default range of ports that it picks from begins here
		return false
	}
	return localOf(fd) == netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
}

// localOf returns the socket's own address. It is not valid if the kernel knows none.
func localOf(fd int32) netip.AddrPort {
	var sa unix.RawSockaddrAny
	size := uint32(unsafe.Sizeof(sa))
	_, _, errno := syscall.RawSyscall(unix.SYS_GETSOCKNAME, uintptr(fd), uintptr(unsafe.Pointer(&sa)), uintptr(unsafe.Pointer(&size)))
	if errno != 0 {
		return netip.AddrPort{}
	}
	return addressOf(&sa)
}
