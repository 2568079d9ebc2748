package backlog

import (
	"encoding/binary"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// The layouts are those of sock_diag(7).
const (
	listening                    = 1 << 10 // TCP_LISTEN, as a set of states
	showName, showVFS, showQueue = 0x1, 0x2, 0x10
	attrName, attrVFS, attrQueue = 0, 1, 4
)

var native = binary.NativeEndian

// look returns the listen queue. Several queues (SO_REUSEPORT) count as not seen: a dial cannot choose one.
func (l listener) look() (_ listenQueue, isSeen bool) {
	var queues []listenQueue
	if l.path != "" {
		queues = socketQueues(l.path)
	} else if queues = portQueues(unix.AF_INET, l.addr); queues == nil {
		queues = portQueues(unix.AF_INET6, l.addr) // [::] also takes IPv4
	}
	if len(queues) != 1 {
		return listenQueue{}, false
	}
	return queues[0], true
}

// parseQueue takes a socket's cookie, and its rqueue followed by its wqueue.
func parseQueue(cookie, sizes []byte) listenQueue {
	return listenQueue{cookie: native.Uint64(cookie), length: int(native.Uint32(sizes)), capacity: int(native.Uint32(sizes[4:]))}
}

func portQueues(family byte, to netip.AddrPort) (queues []listenQueue) {
	request := [56]byte{family, unix.IPPROTO_TCP} // inet_diag_req_v2
	native.PutUint32(request[4:], listening)
	binary.BigEndian.PutUint16(request[8:], to.Port())
	dump(request[:], func(m []byte) {
		ip := netip.AddrFrom16([16]byte(m[8:])).Unmap()
		if family == unix.AF_INET {
			ip = netip.AddrFrom4([4]byte(m[8:]))
		}
		takesAll := ip.IsUnspecified() && (ip.Is6() || to.Addr().Is4())
		if ip == to.Addr() || takesAll {
			queues = append(queues, parseQueue(m[44:], m[56:])) // idiag_cookie, idiag_rqueue
		}
	})
	return queues
}

// socketQueues goes by the inode, because a listener keeps its name after its file was replaced.
func socketQueues(path string) (queues []listenQueue) {
	var file unix.Stat_t
	if unix.Stat(path, &file) != nil {
		return nil
	}
	device := unix.Major(uint64(file.Dev))<<20 | unix.Minor(uint64(file.Dev))
	request := [24]byte{unix.AF_UNIX} // unix_diag_req
	native.PutUint32(request[4:], listening)
	native.PutUint32(request[12:], showName|showVFS|showQueue)
	dump(request[:], func(m []byte) {
		attrs := attributes(m[16:])
		vfs, queue := attrs[attrVFS], attrs[attrQueue]
		if len(vfs) < 8 || len(queue) < 8 || native.Uint32(vfs) != uint32(file.Ino) {
			return
		}
		// On btrfs and overlayfs, stat may name another device.
		if native.Uint32(vfs[4:]) == device || isNameOf(&file, unix.ByteSliceToString(attrs[attrName])) {
			queues = append(queues, parseQueue(m[8:], queue)) // udiag_cookie
		}
	})
	return queues
}

func isNameOf(file *unix.Stat_t, name string) bool {
	var named unix.Stat_t
	return unix.Stat(name, &named) == nil && named.Dev == file.Dev && named.Ino == file.Ino
}

// attributes returns the values of netlink attributes by their types.
func attributes(b []byte) (values [attrQueue + 1][]byte) {
	for len(b) >= unix.NLA_HDRLEN {
		size, kind := int(native.Uint16(b)), int(native.Uint16(b[2:]))
		if size < unix.NLA_HDRLEN || size > len(b) {
			break
		}
		if kind < len(values) {
			values[kind] = b[unix.NLA_HDRLEN:size]
		}
		b = b[min((size+3)&^3, len(b)):]
	}
	return values
}

// dump calls each for the sockets that the kernel lists. It needs no privilege.
func dump(request []byte, each func([]byte)) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	buf := make([]byte, 8<<10)
	size := unix.NLMSG_HDRLEN + copy(buf[unix.NLMSG_HDRLEN:], request)
	native.PutUint32(buf, uint32(size))
	native.PutUint16(buf[4:], unix.SOCK_DIAG_BY_FAMILY)
	native.PutUint16(buf[6:], unix.NLM_F_REQUEST|unix.NLM_F_DUMP)
	for _, err = unix.Write(fd, buf[:size]); err == nil; {
		size, err = unix.Read(fd, buf)
		messages, _ := syscall.ParseNetlinkMessage(buf[:max(size, 0)])
		for _, m := range messages {
			if m.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
				return // the end, or an error
			}
			each(m.Data)
		}
	}
}
