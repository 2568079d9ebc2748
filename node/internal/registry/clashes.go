package registry

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
)

// clash is the last heartbeat for a backend from an agent with another address.
type clash struct {
	addr string
	at   time.Time
}

// Warnings returns a warning for each backend whose id two agents have used within its TTL.
func (r *Registry) Warnings() (all []api.Warning) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.clashes)) {
		b, ok := r.router.Snapshot().Backend(id)
		if c := r.clashes[id]; !ok || b.Registration == nil || c.addr == b.Addr.String() || time.Since(c.at) > b.Registration.TTL {
			delete(r.clashes, id)
		} else {
			all = append(all, api.Warning{Subject: id, Text: fmt.Sprintf("two agents use the id %s, so %s gets clients and %s gets none; give each agent its own --id", id, b.Addr, c.addr)})
		}
	}
	return all
}
