package tunnels

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/poplist"
)

// Numbers of POPs to which links are open before the first client comes.
const (
	nearestServing = 3 // of those that serve backends for this POP
	nearestServed  = 8 // if this POP serves backends: they may be unable to dial it
)

// peersToKeepOpen returns the POPs to which this one keeps links. If it serves backends and no POP
// has dialled it, it is probably behind NAT, and only its own links bring it clients.
func peersToKeepOpen(self string, hasBackends map[string]bool, list *poplist.List, wasDialled bool) (names []string) {
	distance := func(p poplist.POP) float64 { return list.Self.Position.Distance(p.Position) }
	nearest := slices.SortedStableFunc(slices.Values(list.Alive), func(a, b poplist.POP) int {
		return cmp.Compare(distance(a), distance(b))
	})
	serving, served := 0, 0
	for _, p := range nearest {
		keep := false
		if hasBackends[p.Name] && p.Can(poplist.Tunnels) {
			serving++
			keep = serving <= nearestServing
		}
		if hasBackends[self] && p.Can(poplist.TwoWayLinks) {
			served++
			keep = keep || served <= nearestServed || !wasDialled
		}
		if keep {
			names = append(names, p.Name)
		}
	}
	return names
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
