package replication

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// AwaitCounts makes clients of backends with a hard limit wait until this POP knows its part. Call it before clients are
// accepted. In a large mesh they wait for leases. In a small one, those of a successor wait for the reports of the other POPs.
func (r *Replication) AwaitCounts(isSuccessor bool) {
	r.load.followSize(r)
	if isSuccessor && r.isFullMesh() && !r.cfg.Settings.StrictLimits {
		r.db.Router.Unheard().Await(r.Peers(), time.Now())
	}
}

// failedPeers returns the POPs whose counts are not worth that wait. One that died before the upgrade is only among the absent ones.
func failedPeers(list *poplist.List) (names []string) {
	for _, p := range slices.Concat(list.Peers, list.Absent) {
		if p.Failed {
			names = append(names, p.Name)
		}
	}
	return names
}
