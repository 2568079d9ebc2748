package files

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"

	"golang.org/x/sys/unix"
)

// Sizes and offsets in the messages of sock_diag(7), after their netlink header.
const (
	requestSize = 56 // of inet_diag_req_v2
	portsAt     = 8
	sourceAt    = 12
	targetAt    = 28
	cookieAt    = 48

	replySize = 72 // of inet_diag_msg
	stateAt   = 1
	userAt    = 64
	inodeAt   = 68
)

var errNoPeer = errors.New("sock_diag finds no open socket at the other end")

// peerUser returns the user who owns the other end of a TCP connection within this machine.
//
// netlink.SocketGet does not fit: it asks for a dump, which walks all sockets of the machine, and compares only ports.
func peerUser(conn net.Conn) (int, error) {
	reply, err := sockDiag.ask(diagRequest(conn.RemoteAddr().(*net.TCPAddr).AddrPort(), conn.LocalAddr().(*net.TCPAddr).AddrPort()))
	if err != nil {
		return 0, fmt.Errorf("sock_diag: %w", err)
	}
	if len(reply) < unix.NLMSG_HDRLEN+replySize || binary.NativeEndian.Uint16(reply[4:]) != unix.SOCK_DIAG_BY_FAMILY {
		return 0, errNoPeer
	}
	// A closed socket has no inode, and can show the user 0. For one that is gone, the kernel tries the listeners.
	socket := reply[unix.NLMSG_HDRLEN:]
	if binary.NativeEndian.Uint32(socket[inodeAt:]) == 0 || socket[stateAt] == unix.BPF_TCP_LISTEN {
		return 0, errNoPeer
	}
	return int(binary.NativeEndian.Uint32(socket[userAt:])), nil
}

// diagRequest returns the message that asks for the TCP socket from source to target.
func diagRequest(source, target netip.AddrPort) []byte {
	message := make([]byte, unix.NLMSG_HDRLEN+requestSize)
	binary.NativeEndian.PutUint32(message, uint32(len(message)))
	binary.NativeEndian.PutUint16(message[4:], unix.SOCK_DIAG_BY_FAMILY)
	binary.NativeEndian.PutUint16(message[6:], unix.NLM_F_REQUEST)

	request := message[unix.NLMSG_HDRLEN:]
	request[0], request[1] = unix.AF_INET6, unix.IPPROTO_TCP
	if source.Addr().Unmap().Is4() {
		request[0] = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request[portsAt:], source.Port())
	binary.BigEndian.PutUint16(request[portsAt+2:], target.Port())
	copy(request[sourceAt:], source.Addr().Unmap().AsSlice())
	copy(request[targetAt:], target.Addr().Unmap().AsSlice())
	binary.NativeEndian.PutUint64(request[cookieAt:], ^uint64(0)) // INET_DIAG_NOCOOKIE
	return message
}

// diagSocket is a netlink socket for sock_diag. It stays open, because opening costs more than a request.
type diagSocket struct {
	mu     sync.Mutex
	fd     int
	isOpen bool
}

var sockDiag diagSocket

// ask returns the start of the reply to a request. It does not block, because the kernel replies during the write.
func (d *diagSocket) ask(request []byte) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.isOpen {
		fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
		if err != nil {
			return nil, err
		}
		d.fd, d.isOpen = fd, true
	}
	if _, err := unix.Write(d.fd, request); err != nil {
		return nil, err
	}
	reply := make([]byte, unix.NLMSG_HDRLEN+replySize)
	n, err := unix.Read(d.fd, reply)
	if err != nil {
		return nil, err
	}
	return reply[:n], nil
}
