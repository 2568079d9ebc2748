package shares

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

// With regional queues, a POP needs no share of a far backend, because it sends its requests to a home in that region.
// It abstains, and a home inherits its share. This file applies the roles of package regional to the division.

// renewRoles sets this POP's role at each backend, from the loads that it is about to report.
func (d *Division) renewRoles(homeLoads map[string]regional.Load) {
	for _, b := range d.backends {
		own := homeLoads[b.App]
		isHome := func(p *peer) bool { return p.homeLoads[b.App].IsHomeOf(b.Region) }
		b.Share.role.Renew(own.IsHomeOf(b.Region), own.AbstainsIn(b.Region) && slices.ContainsFunc(d.peers, isHome), d.now)
	}
}

// ForeignConnections returns the slots of a backend that peers hold without having them in their regional.Load.
func (d *Division) ForeignConnections(b *mesh.Backend) (n int64) {
	for _, p := range d.peers {
		if p.homeLoads[b.App].Region != b.Region {
			n += p.Counts[b.ID]
		}
	}
	return n
}

// abstains reports whether this POP can rely on a peer to take no slot of the backend without a claim.
func (d *Division) abstains(p *peer, b Backend) bool {
	return p.homeLoads[b.App].AbstainsIn(b.Region) && b.Share.role.Inherits(d.now)
}

// needsAnswer reports whether a claim of this POP waits for a peer. One that abstains learns of it in the answer to its own.
func (d *Division) needsAnswer(p *peer, b Backend) bool {
	return !d.abstains(p, b) || p.claims[b.ID] > 0 || p.Counts[b.ID] > 0
}

// homeRanks has the ranks of the homes of one backend, and those of the POPs whose shares they inherit.
type homeRanks struct{ homes, abstainers []int }

// homeRanksAt returns the ranks at a backend. There are none unless this POP inherits there.
func (d *Division) homeRanksAt(b Backend) (ranks homeRanks) {
	if !b.Share.role.Inherits(d.now) {
		return ranks
	}
	ranks.homes = []int{d.ownRank(b)}
	for i, p := range d.peers {
		if d.abstains(p, b) {
			ranks.abstainers = append(ranks.abstainers, d.peerRank(b, i))
		} else if p.homeLoads[b.App].IsHomeOf(b.Region) {
			ranks.homes = append(ranks.homes, d.peerRank(b, i))
		}
	}
	slices.Sort(ranks.homes)
	return ranks
}

func (r homeRanks) inheritedBy(rank int) regional.Inheritance {
	return regional.Inherit(rank, r.homes, r.abstainers)
}
