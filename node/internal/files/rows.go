package files

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// The ports that a backend without an address can get. Their number is also the limit of directories for a POP.
const (
	firstPort      = 7950
	maxDirectories = 50
)

// IsChosenPort reports whether FreeAddr can return a port.
func IsChosenPort(port int64) bool { return port >= firstPort && port < firstPort+maxDirectories }

// directoriesAt returns the backends whose directories a POP serves. One without a POP is a directory of every POP.
func directoriesAt(snap *mesh.Snapshot, pop string) (list []*mesh.Backend) {
	for b := range snap.Backends.Where(mesh.Directory).All() {
		isAtPOP := b.At == pop || b.At == "" || pop == ""
		if isAtPOP && !b.Deleted {
			list = append(list, b)
		}
	}
	return list
}

// checkRow returns an error if a backend's rows do not allow its directory. position is its place among the POP's directories.
func checkRow(b *mesh.Backend, all []*mesh.Backend, position int) error {
	// Neither is served, because the clients of one would get the files of the other.
	if i := slices.IndexFunc(all, func(other *mesh.Backend) bool { return other.Addr == b.Addr && other.ID != b.ID }); i >= 0 {
		return fmt.Errorf("backend %s has the address %s too; give one of them another address", all[i].ID, b.Addr)
	}
	switch {
	case b.Registration != nil:
		return errors.New("an agent has registered the backend; add another one for the directory")
	case position >= maxDirectories:
		return fmt.Errorf("a POP serves at most %d directories; remove a backend, or serve the directory above them", maxDirectories)
	case !b.Addr.Addr().IsLoopback() || !b.Transport.IsPlainTCP():
		return fmt.Errorf("a directory needs a loopback address, such as 127.0.0.1:%d", firstPort)
	}
	return nil
}

// CheckRow returns a *mesh.FieldError if a new or changed backend with a directory does not fit the rows in snap.
func CheckRow(snap *mesh.Snapshot, b *mesh.Backend) error {
	others := slices.DeleteFunc(directoriesAt(snap, b.At), func(other *mesh.Backend) bool { return other.ID == b.ID })
	if err := checkRow(b, others, len(others)); err != nil {
		return &mesh.FieldError{Field: "files", Message: err.Error()}
	}
	return nil
}

// FreeAddr returns an address for a new directory of a POP. It prefers one that no other POP has, because POPs can
// share a machine. refused reports whether an address is reserved.
func FreeAddr(snap *mesh.Snapshot, pop string, refused func(netip.AddrPort) bool) (netip.AddrPort, error) {
	taken, takenElsewhere := map[netip.AddrPort]bool{}, map[netip.AddrPort]bool{}
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	for b := range snap.AtIP(loopback) {
		if !b.Deleted {
			takenElsewhere[b.Addr], taken[b.Addr] = true, taken[b.Addr] || b.At == pop || b.At == "" || pop == ""
		}
	}
	for _, used := range []map[netip.AddrPort]bool{takenElsewhere, taken} {
		for port := range uint16(maxDirectories) {
			addr := netip.AddrPortFrom(loopback, firstPort+port)
			if !used[addr] && !refused(addr) && (pop != snap.Self.Node || canListen(addr)) {
				return addr, nil
			}
		}
	}
	return netip.AddrPort{}, fmt.Errorf("the ports %d to %d are in use, and a POP serves at most %d directories; remove a backend, or give --addr",
		firstPort, firstPort+maxDirectories-1, maxDirectories)
}

func canListen(addr netip.AddrPort) bool {
	ln, err := net.Listen("tcp", addr.String())
	return err == nil && ln.Close() == nil
}
