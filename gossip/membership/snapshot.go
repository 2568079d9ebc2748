package membership

import (
	"bytes"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// maxSnapshotSize is enough for more than 10,000 members.
const maxSnapshotSize = 1 << 20

// snapshotFile stores the addresses of the members for the next start. The format is that of serf's
// snapshots, one line per member, and serf's agent can read it:
//
//	alive: us-1 198.51.100.7:7946
//
// Serf's own snapshots are not used for three reasons. After a failed compaction, for example
// because the file was deleted, serf uses a nil pointer. It tries the members in the file only
// once. And it removes failed members, which on the small side of a partition are all others. Serf
// also stores Lamport clocks; a node gets these with its first join.
type snapshotFile struct {
	path         string
	savedContent []byte
	failed       bool
}

// save writes the members to the file if they have changed. If no other member is alive it keeps
// the old content, which is more useful. It returns only the first of several errors in a row.
func (f *snapshotFile) save(members []Member) error {
	if f.path == "" || noPeerAlive(members) {
		return nil
	}
	var b bytes.Buffer
	for _, status := range []string{StatusAlive, StatusFailed} {
		for _, m := range members {
			if !m.Self && m.Status == status && checkName(m.Name) == nil {
				fmt.Fprintf(&b, "alive: %s %s\n", m.Name, m.Addr)
			}
		}
	}
	if bytes.Equal(b.Bytes(), f.savedContent) {
		return nil
	}
	err := disk.WriteFile(f.path, b.Bytes(), 0o600)
	if err == nil {
		f.savedContent, f.failed = b.Bytes(), false
		return nil
	}
	if f.failed {
		return nil
	}
	f.failed = true
	return fmt.Errorf("cannot write the file: %w", err)
}

// readSnapshot returns the addresses in the file by member name, and the number of lines that it
// could not parse. If path is "" or the file does not exist, there are none. If err is not nil the
// map is empty, but not nil.
func readSnapshot(path string) (addrs map[string]netip.AddrPort, invalidLines int, err error) {
	addrs = make(map[string]netip.AddrPort)
	if path == "" {
		return addrs, 0, nil
	}
	if fi, err := os.Stat(path); os.IsNotExist(err) {
		return addrs, 0, nil
	} else if err == nil && !fi.Mode().IsRegular() {
		return addrs, 0, fmt.Errorf("cannot read the saved POP addresses: %s is not a regular file", path)
	}
	file, err := disk.Open(path)
	if err != nil {
		return addrs, 0, fmt.Errorf("cannot read the saved POP addresses: %w", err)
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, maxSnapshotSize))
	if err != nil {
		return addrs, 0, fmt.Errorf("cannot read the saved POP addresses from %s: %w", path, err)
	}
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSpace(line)
		if name, ok := strings.CutPrefix(line, "not-alive: "); ok {
			delete(addrs, name)
			continue
		}
		name, addr, ok := strings.Cut(strings.TrimPrefix(line, "alive: "), " ")
		a, err := netip.ParseAddrPort(addr)
		switch {
		case strings.HasPrefix(line, "alive: ") && ok && err == nil && a.Port() != 0 && checkName(name) == nil:
			addrs[name] = a
		case strings.Contains(line, "clock: "), strings.HasPrefix(line, "coordinate: "), strings.HasPrefix(line, "#"), line == "leave", line == "":
			// written by serf, not needed here
		default:
			invalidLines++
		}
	}
	return addrs, invalidLines, nil
}
