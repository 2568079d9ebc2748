package tunnels

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
)

// Numbers of POPs to which links are open before the first client comes.
const (
	nearestServing = 3 // of those that serve backends for this POP
	nearestServed  = 8 // if this POP serves backends: they may be unable to dial it
)

// peersToKeepOpen returns the POPs to which this one keeps links. If it serves backends and no POP
// has dialled it, it is probably behind NAT, and only its own links bring it clients. warm has those of them that
// serve backends for this POP.
func peersToKeepOpen(self string, hasBackends map[string]bool, list *poplist.List, wasDialled bool) (names, warm []string) {
	distance := func(p poplist.POP) float64 { return list.Self.Position.Distance(p.Position) }
	nearest := slices.SortedStableFunc(slices.Values(list.Alive), func(a, b poplist.POP) int {
		return cmp.Compare(distance(a), distance(b))
	})
	served := 0
	for _, p := range nearest {
		keep := hasBackends[p.Name] && p.Can(poplist.Tunnels) && len(warm) < nearestServing
		if keep {
			warm = append(warm, p.Name)
		}
		if hasBackends[self] && p.Can(poplist.TwoWayLinks) {
			served++
			keep = keep || served <= nearestServed || !wasDialled
		}
		if keep {
			names = append(names, p.Name)
		}
	}
	return names, warm
}

// popsWithBackends returns the POPs that alone reach a backend.
func popsWithBackends(snap *mesh.Snapshot) map[string]bool {
	hasBackends := map[string]bool{}
	for i := range snap.Backends {
		if b := &snap.Backends[i]; b.At != "" && !b.Deleted {
			hasBackends[b.At] = true
		}
	}
	return hasBackends
}
