package expiry

import (
	"time"

	"github.com/edgeproxy/edgeproxy/internal/endpoint"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Registration is the newest registration at an address.
type Registration struct {
	Backend string
	At      time.Time
}

// NewestRegistrations returns the newest registration at each address.
func NewestRegistrations(snap *mesh.Snapshot) map[endpoint.Endpoint]Registration {
	newest := map[endpoint.Endpoint]Registration{}
	for b := range snap.All() {
		if r := b.Registration; r != nil && b.Addr.IsValid() && r.Registered.After(newest[b.Endpoint()].At) {
			newest[b.Endpoint()] = Registration{b.ID, r.Registered}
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
