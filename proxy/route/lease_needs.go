package route

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/internal/sorted"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// maxLikely is the number of backends at which an idle POP keeps a reserve.
const maxLikely = 64

// leaseNeeds has the regions that need a lender, and the leased backends that a first client is likely to get.
//
// A region needs a lender even while its limits are divided, or its backends are asleep, failing or drained. That can
// change at once, and a new lender is unsure.
type leaseNeeds struct {
	regions, likely []string

	// All that they depend on.
	snap  *mesh.Snapshot
	apps  sorted.Map[*appBackends]
	below int64
	peers int

	inRegion map[string]int        // the number of rows for which needsLender is true
	byApp    sorted.Map[*[]string] // the likely backends of the apps that have some
}

// update makes the needs follow a table, leases.Scope.Below and the number of peers. If only the backends differ, it reads
// only those that have changed, and their apps.
func (n *leaseNeeds) update(t *Table, below int64, peers int) {
	if below != n.below || peers != n.peers {
		*n = leaseNeeds{below: below, peers: peers}
	}
	if below == 0 {
		return
	}
	if t.Snapshot != n.snap {
		n.updateRegions(t)
	}
	n.updateLikely(t)
}

func (n *leaseNeeds) updateRegions(t *Table) {
	var before mesh.Backends
	if t.Snapshot.SharesServices(n.snap) {
		before = n.snap.Backends
	} else { // the services decide which limits their own POP counts
		n.inRegion = map[string]int{}
	}
	for old, b := range t.Snapshot.Backends.Since(before) {
		if t.needsLender(old) {
			n.inRegion[string(old.Region)]--
		}
		if t.needsLender(b) {
			n.inRegion[string(b.Region)]++
		}
	}
	maps.DeleteFunc(n.inRegion, func(_ string, count int) bool { return count == 0 })
	regions := slices.Collect(maps.Keys(n.inRegion))
	for b := range t.Snapshot.Unresolved() {
		if t.needsLender(b) {
			regions = append(regions, string(b.Region))
		}
	}
	slices.Sort(regions)
	n.snap, n.regions = t.Snapshot, slices.Compact(regions)
}

// needsLender reports whether a backend, which may be nil, has a hard limit that its own POP does not count.
func (t *Table) needsLender(b *mesh.Backend) bool {
	return b != nil && !b.Deleted && b.HardLimit > 0 && !t.isCountedAtPOP(b)
}

func (n *leaseNeeds) updateLikely(t *Table) {
	changes := map[string]*[]string{}
	for old, p := range t.limited.Since(n.apps) {
		for target := range leasable(old) {
			changes[target.Backend.App] = nil
		}
		for target := range leasable(p) {
			if app := target.Backend.App; n.isLikely(target, p, t.Snapshot.Self.Region) {
				changes[app] = new(append(*cmp.Or(changes[app], new([]string)), target.Backend.ID))
			}
		}
	}
	n.apps = t.limited
	if len(changes) > 0 {
		n.byApp = n.byApp.With(changes)
		n.likely = n.firstLikely()
	}
}

// leasable yields the targets whose limit is not kept by their POP. p may be nil.
func leasable(p *appBackends) iter.Seq[*Target] {
	return func(yield func(*Target) bool) {
		p.hasTarget(func(target *Target) bool { return target.hardLimit > 0 && !target.isCountedAtPOP && !yield(target) })
	}
}

// isLikely reports whether a target of the app p is leased and in this POP's region. If the app has none there, a far
// one counts if it has two slots for each POP.
func (n *leaseNeeds) isLikely(target *Target, p *appBackends, home geo.Region) bool {
	isOnlyFar := p.byRegion[home] == nil
	return target.isLeased() && (target.Backend.Region == home || isOnlyFar && target.hardLimit >= 2*int64(n.peers+1))
}

// firstLikely returns up to maxLikely backends: the first of each app, and then the others.
func (n *leaseNeeds) firstLikely() []string {
	var first, further []string
	for _, ids := range n.byApp.All() {
		if len(first) == maxLikely {
			break
		}
		first, further = append(first, (*ids)[0]), append(further, (*ids)[1:min(len(*ids), maxLikely)]...)
	}
	all := append(first, further...)
	return slices.Clone(all[:min(len(all), maxLikely)])
}
