package expiry

import (
	"iter"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Registration is the newest registration at an address.
type Registration struct {
	Backend string
	At      time.Time
}

// NewestRegistrations returns the newest registration of these backends at each address.
func NewestRegistrations(backends iter.Seq[*mesh.Backend]) map[mesh.Endpoint]Registration {
	newest := map[mesh.Endpoint]Registration{}
	for b := range backends {
		if b.Registration == nil || !b.Addr.IsValid() {
			continue
		}
		if e, at := b.Endpoint(), b.Registration.Registered; at.After(newest[e].At) {
			newest[e] = Registration{b.ID, at}
		}
	}
	return newest
}

// IsNewest reports whether the newest registration at the address of b has its id.
func IsNewest(snap *mesh.Snapshot, b *mesh.Backend) bool {
	return NewestRegistrations(AtAddress(snap, b.Addr))[b.Endpoint()].Backend == b.ID
}

// AtAddress yields the registered backends with an IP address and port. They may be behind different POPs.
func AtAddress(snap *mesh.Snapshot, addr netip.AddrPort) iter.Seq[*mesh.Backend] {
	return snap.Backends.Lookup(byAddress, addr.String())
}

var byAddress = mesh.NewIndex(func(b *mesh.Backend) string {
	if b.Registration == nil {
		return ""
	}
	return b.Addr.String()
})

// Replaces reports whether this registration is of another backend than b, and later than the
// last heartbeat of b. A registration in the future does not count, because no heartbeat would
// be later.
func (r Registration) Replaces(b *mesh.Backend, heartbeat, now time.Time) bool {
	return r.Backend != "" && r.Backend != b.ID && r.At.After(heartbeat) && !InFuture(r.At, now)
}
