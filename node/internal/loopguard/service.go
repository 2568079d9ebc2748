package loopguard

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// ListenRefusal returns the reason why a service cannot listen at these addresses, or "": one of them is that of
// a backend, which ExcludePOPs would then remove. Without a daemon g is nil and every address is accepted.
func (g *Guard) ListenRefusal(snap *mesh.Snapshot, app string, listen []string) string {
	if g == nil {
		return ""
	}
	now := time.Now()
	before, after := g.index(snap.Services, now), g.index([]mesh.Service{{App: app, Listen: listen}}, now)
	for _, port := range slices.Sorted(maps.Keys(after.ports)) {
		for b := range snap.Backends.AtPort(port) {
			if !b.Deleted && after.owner(b.Addr) != "" && before.owner(b.Addr) == "" && !after.allowed(b.Addr.Addr()) {
				return fmt.Sprintf("backend %s is at %s, where the service would also listen, so a POP would relay to itself; choose another port for the service or for the backend, "+
					"or listen at an IP address that the backend does not use", b.ID, b.Addr)
			}
		}
	}
	return ""
}
