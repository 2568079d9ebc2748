package links

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// carriers has the order in which this POP tries the POPs of each other region. An order changes only for a reason,
// because pooled connections and warm links belong to its first POP. The zero value is ready for use.
type carriers struct {
	mu       sync.Mutex
	byRegion map[string]carrierOrder // by Backend.Through
}

type carrierOrder struct {
	list  *poplist.List // from which it was made; nil: it must be sorted again
	names []string      // replaced, never changed
}

// of returns the live POPs of a region, the best first.
func (c *carriers) of(region string, list *poplist.List) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byRegion == nil {
		c.byRegion = map[string]carrierOrder{}
	}
	order := c.byRegion[region]
	if order.list != list {
		order = carrierOrder{list, sortCarriers(list.Serving(region), order.names)}
		c.byRegion[region] = order
	}
	return order.names
}

// demote moves a POP behind the others of its stateRank.
func (c *carriers) demote(region, pop string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := c.byRegion[region].names
	if i := slices.Index(names, pop); i >= 0 {
		c.byRegion[region] = carrierOrder{names: slices.Concat(names[:i], names[i+1:], []string{pop})}
	}
}

// sortCarriers sorts POPs by their state, and then by their previous order. New ones follow in random order, so that
// not all far POPs choose the same.
func sortCarriers(pops []poplist.POP, previous []string) (names []string) {
	position := func(p poplist.POP) int {
		if i := slices.Index(previous, p.Name); i >= 0 {
			return i
		}
		return len(previous)
	}
	rand.Shuffle(len(pops), func(i, j int) { pops[i], pops[j] = pops[j], pops[i] })
	slices.SortFunc(pops, func(a, b poplist.POP) int {
		return cmp.Or(cmp.Compare(stateRank(a.State), stateRank(b.State)), cmp.Compare(position(a), position(b)))
	})
	for _, p := range pops {
		names = append(names, p.Name)
	}
	return names
}

// stateRank is lower for a better carrier. A POP serves links in every state, so even a stopping one is a last resort.
func stateRank(s steering.State) int {
	switch s {
	case steering.Ready:
		return 0
	case steering.Maintenance, steering.Failing:
		return 1
	}
	return 2
}
