package node

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
)

// faults returns this POP's current faults, and those that other live POPs have published.
func (n *Node) faults() []mesh.Fault {
	all := append(append([]mesh.Fault{}, n.listeners.Faults()...), slices.Concat(n.hostNames.Faults(), n.files.Faults(), n.geoFaults())...)
	all = append(all, n.rightsClient.Faults()...) // not published, because most POPs have the same
	list, snap := n.db.POPs(), n.router.Snapshot()
	for _, f := range snap.Faults {
		if f.POP != n.self.Node && f.Unreached == "" && list.IsAlive(f.POP) {
			all = append(all, f)
		}
	}
	return slices.DeleteFunc(all, func(f mesh.Fault) bool { return listeners.IsOutdated(f, snap, n.meshTime()) })
}

// isPublic reports whether public DNS or anycast may send clients to this POP, or depends on its probes.
func (n *Node) isPublic() bool {
	return len(n.cfg.PublicAddrs) > 0 || len(n.cfg.PublicZones) > 0 || len(n.cfg.Anycast) > 0
}

// watchReach probes the way to the backends and to the public addresses until ctx ends.
func (n *Node) watchReach(ctx context.Context) { n.health.WatchReach(ctx, &n.db, n.isPublic()) }

// publishedFaults returns the faults for this POP's row of pop_status.
func (n *Node) publishedFaults() []mesh.Fault {
	unreached := slices.DeleteFunc(slices.Clone(n.health.Unreached()), func(f mesh.Fault) bool { return f.App != "" && !n.isPublic() })
	return slices.Concat(n.listeners.Faults(), n.hostNames.Faults(), n.files.Faults(), n.geoFaults(), unreached)
}
