package mesh

import (
	"iter"
	"net/netip"
	"strings"
)

// This file names and finds the backends that a row with the option spread stands for.
//
// Each POP replaces such a row in its own snapshot by one backend for each address of its host name. Their ids
// are ROW@ADDRESS, so the POPs that see an address share its load and health. Package hostnames does the replacing.
// While a row has no replica, the snapshot has the row itself: in Left, or in Backends if other POPs resolve its name.

// Spreads reports whether b is a row that stands for replicas. The option means nothing without a name to resolve.
func Spreads(b *Backend) bool {
	return b.Spread && b.Host != "" && !b.Addr.IsValid() && !b.Deleted
}

// IsUnresolved reports whether the backend is in use, and this POP has no address for its host name.
func (b *Backend) IsUnresolved() bool {
	return b.Host != "" && !b.Addr.IsValid() && b.Through == "" && b.Routable()
}

// ReplicaID returns the id of a row's replica.
func ReplicaID(row string, addr netip.Addr) string { return row + "@" + addr.String() }

// ParseReplicaID is the reverse of ReplicaID. An ordinary row can have an id of this form too; Backend.Row tells them apart.
func ParseReplicaID(id string) (row string, addr netip.Addr, ok bool) {
	row, ip, found := strings.CutLast(id, "@")
	if !found || row == "" {
		return "", netip.Addr{}, false
	}
	addr, err := netip.ParseAddr(ip)
	if err != nil {
		return "", netip.Addr{}, false
	}
	return row, addr, true
}

// SelectsID reports whether id is the wanted one, or has the form of one of its replicas. It needs no snapshot,
// so it also finds replicas that have ended.
func SelectsID(wanted, id string) bool {
	if !strings.HasPrefix(id, wanted) {
		return false
	}
	row, _, isReplica := ParseReplicaID(id)
	return id == wanted || isReplica && row == wanted
}

// BackendsNamed returns the backend with this id, or else the replicas of the row with this id.
func BackendsNamed(snap *Snapshot, id string) (found []*Backend) {
	if b, ok := snap.Backend(id); ok {
		return []*Backend{b}
	}
	for b := range snap.Backends.WithPrefix(id + "@") {
		if b.Row != "" && b.Row == id {
			found = append(found, b)
		}
	}
	return found
}

// BackendsNamedOrLeftOut is like BackendsNamed, but includes the backends whose address is missing or not allowed.
func BackendsNamedOrLeftOut(snap *Snapshot, id string) []*Backend {
	found := BackendsNamed(snap, id)
	for i := range snap.Left {
		if b := &snap.Left[i]; b.ID == id || b.Row != "" && b.Row == id {
			found = append(found, b)
		}
	}
	return found
}

// SampleBackend is like Snapshot.Backend, but returns the first replica of a row that has some.
func SampleBackend(snap *Snapshot, id string) (*Backend, bool) {
	if found := BackendsNamed(snap, id); len(found) > 0 {
		return found[0], true
	}
	return nil, false
}

// CollapsedBackends yields one of the backends for each row: its first replica, with the id of the row.
func CollapsedBackends(backends iter.Seq[*Backend]) iter.Seq[*Backend] {
	return func(yield func(*Backend) bool) {
		seen := map[string]bool{}
		for b := range backends {
			if b.Row != "" {
				if seen[b.Row] {
					continue
				}
				b = new(*b)
				b.ID, seen[b.Row] = b.Row, true
			}
			if !yield(b) {
				return
			}
		}
	}
}
