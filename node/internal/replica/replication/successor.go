package replication

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
)

// AwaitCounts makes clients of backends with a hard limit wait until the other POPs have reported their connections.
// A successor calls it before it accepts clients. It does nothing in a large mesh or with strict limits, where POPs divide no limits.
func (r *Replication) AwaitCounts() {
	if r.isFullMesh() && !r.cfg.Settings.StrictLimits {
		r.db.Router.Waitlist().Unheard.Await(r.Peers(), time.Now())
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
