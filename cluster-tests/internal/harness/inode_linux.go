package harness

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// inodeOf returns the inode number of the TCP socket between two addresses, "0"
// if the socket is closed, and "none" if it was not found.
func inodeOf(local, remote netip.AddrPort) string {
	if inode, err := askInode(local, remote); err == nil {
		return strconv.FormatUint(uint64(inode), 10)
	}
	return inodeInTable(local, remote)
}

// askInode asks the kernel for one socket (sock_diag(7)), which costs microseconds.
func askInode(local, remote netip.AddrPort) (uint32, error) {
	const idAt, inodeAt = 8, 68 // offsets in inet_diag_req_v2 and inet_diag_msg
	ask := make([]byte, 56)
	ask[0], ask[1] = unix.AF_INET, unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(ask[4:], ^uint32(0)) // in any state
	id := ask[idAt:]
	binary.BigEndian.PutUint16(id, local.Port())
	binary.BigEndian.PutUint16(id[2:], remote.Port())
	copy(id[4:], local.Addr().AsSlice())
	copy(id[20:], remote.Addr().AsSlice())
	binary.NativeEndian.PutUint64(id[40:], ^uint64(0)) // no cookie
	req := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, 0)
	req.AddRawData(ask)
	answers, err := req.Execute(unix.NETLINK_INET_DIAG, 0)
	if err != nil {
		return 0, err
	}
	if len(answers) != 1 || len(answers[0]) < inodeAt+4 {
		return 0, errors.New("unexpected answer")
	}
	return binary.NativeEndian.Uint32(answers[0][inodeAt:]), nil
}

// inodeInTable looks the socket up in the table of all sockets, /proc/net/tcp,
// if the kernel does not answer for a single one. It compares both addresses:
// the local one may also belong to an older connection that is closed.
func inodeInTable(local, remote netip.AddrPort) string {
	hex := func(at netip.AddrPort) string {
		a := at.Addr().As4()
		return fmt.Sprintf("%02X%02X%02X%02X:%04X", a[3], a[2], a[1], a[0], at.Port())
	}
	from, to := hex(local), hex(remote)
	table, _ := os.ReadFile("/proc/net/tcp")
	for line := range strings.Lines(string(table)) {
		if f := strings.Fields(line); len(f) > 9 && f[1] == from && f[2] == to {
			return f[9]
		}
	}
	return "none"
}
