package node

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/listeners"
)

// faults returns this POP's current faults, and those that other live POPs have published.
func (p *parts) faults() []mesh.Fault {
	all := append(append([]mesh.Fault{}, p.listeners.Faults()...), slices.Concat(p.hostNames.Faults(), p.files.Faults(), p.geoFaults())...)
	all = append(all, p.rightsClient.Faults()...) // not published, because most POPs have the same
	list, snap := p.db.POPs(), p.router.Snapshot()
	for _, f := range snap.Faults {
		if f.POP != p.self.Node && f.Unreached == "" && list.IsAlive(f.POP) {
			all = append(all, f)
		}
	}
	return slices.DeleteFunc(all, func(f mesh.Fault) bool { return listeners.IsOutdated(f, snap, p.meshTime()) })
}

// isPublic reports whether public DNS or anycast may send clients to this POP, or depends on its probes.
func (p *process) isPublic() bool {
	return len(p.cfg.PublicAddrs) > 0 || len(p.cfg.PublicZones) > 0 || len(p.cfg.Anycast) > 0
}

// watchReach probes the way to the backends and to the public addresses until ctx ends.
func (p *backendParts) watchReach(ctx context.Context) { p.health.WatchReach(ctx, &p.db, p.isPublic()) }

// publishedFaults returns the faults for this POP's row of pop_status.
func (p *parts) publishedFaults() []mesh.Fault {
	unreached := slices.DeleteFunc(slices.Clone(p.health.Unreached()), func(f mesh.Fault) bool { return f.App != "" && !p.isPublic() })
	return slices.Concat(p.listeners.Faults(), p.hostNames.Faults(), p.files.Faults(), p.geoFaults(), unreached)
}
