package warnings

import (
	"fmt"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Advice returns warnings about a change of a backend that is valid, but probably not what the operator
// meant. emptyRegion reports whether a region has no POP, no country and no position. It is nil if that
// is not known, as without a daemon.
func Advice(snap *mesh.Snapshot, id string, set api.Patch, emptyRegion func(geo.Region) bool) []string {
	b, ok := mesh.SampleBackend(snap, id)
	if !ok {
		return nil
	}
	var all []string
	if set.Healthy != nil && b.Healthy && replacesReplica(snap, id) {
		all = append(all, "this row replaces a replica, so it has its own limits and does not follow DNS; "+
			"to put the replica back, run: edgeproxy backend remove "+shellescape.Quote(id))
	}
	if set.Weight != nil && b.Weight == 0 {
		all = append(all, "weight 0 counts as 1; to stop new clients, run: edgeproxy backend drain "+shellescape.Quote(id))
	}
	if set.Weight != nil {
		all = append(all, weightAdvice(snap, b)...)
	}
	if set.Region != nil && emptyRegion != nil && emptyRegion(b.Region) {
		all = append(all, fmt.Sprintf("region %s has no POP, no country and no position, so the backend counts as far from every client: is the region misspelt?", b.Region))
	}
	if own := snap.Self.Region; set.Region != nil && b.At == snap.Self.Node && b.Region == own.Parent() && b.Region != own {
		all = append(all, fmt.Sprintf("the backend's POP is in region %s, and prefers the backend only if it has the same region: edgeproxy backend set %s --region %s", own, shellescape.Quote(id), own))
	}
	return all
}

// weightlessIDs returns the backends in use that have weight 0, which means "no new clients" to other load balancers.
func weightlessIDs(snap *mesh.Snapshot) (ids []string) {
	for b := range mesh.CollapsedBackends(snap.Where(weightless)) {
		ids = append(ids, b.ID)
	}
	return ids
}

// isInUse reports whether the row of a backend lets it get new clients.
func isInUse(b *mesh.Backend) bool { return b.IsEnabled() && !b.Draining }

var (
	inUse      = mesh.NewCondition(isInUse)
	weightless = mesh.NewCondition(func(b *mesh.Backend) bool { return b.Weight == 0 && isInUse(b) })
)
