package expiry

import (
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Address is an address in the whole mesh. 172.17.0.2:80 is another one on the machine of each POP.
type Address struct {
	pop  string // the only POP that reaches addr; "": every POP does
	addr netip.AddrPort
}

// AddressOf returns the address of a backend.
func AddressOf(b *mesh.Backend) Address { return Address{b.At, b.Addr} }

// Registration is the newest registration at an address.
type Registration struct {
	Backend string
	At      time.Time
}

// NewestRegistrations returns the newest registration at each address.
func NewestRegistrations(snap *mesh.Snapshot) map[Address]Registration {
	newest := map[Address]Registration{}
	for b := range snap.All() {
		if r := b.Registration; r != nil && b.Addr.IsValid() && r.Registered.After(newest[AddressOf(b)].At) {
			newest[AddressOf(b)] = Registration{b.ID, r.Registered}
		}
	}
	return newest
}

// Replaces reports whether this registration is of another backend than b, and later than the
// last heartbeat of b. A registration in the future does not count, because no heartbeat would
// be later.
func (r Registration) Replaces(b *mesh.Backend, heartbeat, now time.Time) bool {
	return r.Backend != "" && r.Backend != b.ID && r.At.After(heartbeat) && !InFuture(r.At, now)
}
