//go:build unix

package sys

import (
	"net/netip"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// HasSocket reports whether this process has a socket at local that is connected to remote.
func HasSocket(local, remote netip.AddrPort) (bool, error) {
	dir, err := os.Open("/dev/fd")
	if err != nil {
		return false, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0) // ReadDir may stat each entry, which fails for some descriptors on macOS
	return slices.ContainsFunc(names, func(name string) bool {
		fd, err := strconv.Atoi(name)
		return err == nil && hasEnd(fd, unix.Getsockname, local) && hasEnd(fd, unix.Getpeername, remote)
	}), err
}

// hasEnd reports whether getEnd returns the address want for a descriptor.
func hasEnd(fd int, getEnd func(fd int) (unix.Sockaddr, error), want netip.AddrPort) bool {
	end, _ := getEnd(fd) // nil if the descriptor is closed, or no socket
	var addr netip.Addr
	var port int
	switch end := end.(type) {
	case *unix.SockaddrInet4:
		addr, port = netip.AddrFrom4(end.Addr), end.Port
	case *unix.SockaddrInet6:
		addr, port = netip.AddrFrom16(end.Addr), end.Port
	}
	return addr.Unmap() == want.Addr().Unmap() && port == int(want.Port())
}
