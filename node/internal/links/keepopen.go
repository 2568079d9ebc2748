package links

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// Numbers of POPs to which links are open before the first client comes.
const (
	nearestServing = 3 // of those that serve backends for this POP
	nearestServed  = 8 // if this POP serves backends: they may be unable to dial it
)

// peersToKeepOpen returns the POPs to which this one keeps links. If it serves backends and no POP
// has dialled it, it is probably behind NAT, and only its own links bring it clients. warm has those of them that
// serve backends for this POP.
func (t *Links) peersToKeepOpen(self mesh.POP, hasBackends map[string]bool, list *poplist.List, wasDialled bool) (names, warm []string) {
	distance := func(p poplist.POP) float64 { return list.Self.Position.Distance(p.Position) }
	nearest := slices.SortedStableFunc(slices.Values(list.Alive), func(a, b poplist.POP) int {
		return cmp.Compare(distance(a), distance(b))
	})
	warm = t.servingPOPs(self, hasBackends, list, nearest)
	served, servesRegion := 0, hasBackends[mesh.ReachOfRegion(self.Region)]
	for _, p := range nearest {
		keep := slices.Contains(warm, p.Name)
		isServed := hasBackends[self.Node] || servesRegion && p.Region != self.Region
		if isServed {
			served++
			keep = keep || served <= nearestServed || !wasDialled
		}
		if keep {
			names = append(names, p.Name)
		}
	}
	return names, warm
}

// servingPOPs returns the first nearestServing of nearest that serve backends for this POP. Each region's carrier comes
// before any region's second POP.
func (t *Links) servingPOPs(self mesh.POP, hasBackends map[string]bool, list *poplist.List, nearest []poplist.POP) []string {
	var names, spares []string
	for _, p := range nearest {
		position := -1
		if region := mesh.ReachOfRegion(p.Region); hasBackends[region] && p.Region != self.Region {
			position = slices.Index(t.carriers.of(region, list), p.Name)
		}
		switch {
		case position == 0, hasBackends[p.Name]:
			names = append(names, p.Name)
		case position == 1:
			spares = append(spares, p.Name)
		}
	}
	names = append(names, spares...)
	return names[:min(len(names), nearestServing)]
}

// popsWithBackends returns the POPs and regions that alone reach a backend, and the regions that take guests for one.
func popsWithBackends(snap *mesh.Snapshot) map[string]bool {
	hasBackends := map[string]bool{}
	for _, pop := range snap.Backends.Where(mesh.Existing).Keys(byPOP) {
		hasBackends[pop] = true
	}
	for b := range snap.Backends.OfApp(dispatch.RegionalApps(snap)...) {
		if !b.Deleted && dispatch.TakesGuests(b) {
			hasBackends[mesh.ReachOfRegion(b.Region)] = true
		}
	}
	return hasBackends
}

var byPOP = mesh.NewIndex(func(b *mesh.Backend) string { return b.At })
