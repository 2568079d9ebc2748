package health

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Assignment assigns backends to the POPs that check them.
type Assignment struct {
	regions  []geo.Region // that have POPs, sorted
	pops     map[geo.Region][]mesh.POP
	byParent map[geo.Region][]mesh.POP
}

// NewDuty returns the assignment for these POPs. They should be those that are alive.
func NewDuty(pops []mesh.POP) *Assignment {
	a := &Assignment{pops: map[geo.Region][]mesh.POP{}, byParent: map[geo.Region][]mesh.POP{}}
	// Sorted, because nearestRegion takes the position of a region's first POP, and every POP must
	// get the same result.
	for _, p := range slices.SortedFunc(slices.Values(pops), func(a, b mesh.POP) int { return cmp.Compare(a.Node, b.Node) }) {
		a.pops[p.Region] = append(a.pops[p.Region], p)
		a.byParent[p.Region.Parent()] = append(a.byParent[p.Region.Parent()], p)
	}
	a.regions = slices.Sorted(maps.Keys(a.pops))
	return a
}

// Checkers returns the POPs that check a backend: two of its region. If the region has only one,
// the second is of another region with the same parent, if there is such a POP.
// They are chosen by rendezvous hashing, so all POPs get the same result without communication, and
// if a POP fails only its own backends move. If the region has no POP, the nearest region with POPs
// is used; at is the position of the backend's region. The result is empty only if there are no
// POPs.
func (a *Assignment) Checkers(id string, region geo.Region, at geo.Vector) []string {
	region = a.nearestRegion(region, at)
	checkers := chooseTwo(id, a.pops[region])
	if len(checkers) == 1 {
		if relatives := chooseTwo(id, a.byParent[region.Parent()]); len(relatives) == 2 {
			checkers = append(checkers, slices.DeleteFunc(relatives, func(n string) bool { return n == checkers[0] })[0])
		}
	}
	return checkers
}

// chooseTwo returns the two POPs with the highest hashes for a backend, or fewer if there are not two.
func chooseTwo(id string, pops []mesh.POP) []string {
	var first, second string
	var firstHash, secondHash uint64
	for _, p := range pops {
		switch h := rendezvousHash(p.Node, id); {
		case first == "" || h > firstHash || h == firstHash && p.Node < first:
			first, second, firstHash, secondHash = p.Node, first, h, firstHash
		case second == "" || h > secondHash || h == secondHash && p.Node < second:
			second, secondHash = p.Node, h
		}
	}
	// Two, so that a POP that cannot reach the backend because of its own network does not decide
	// alone.
	nodes := []string{first, second}
	return slices.DeleteFunc(nodes, func(n string) bool { return n == "" })
}

// nearestRegion returns the region itself if it has POPs, otherwise the region with POPs whose
// position is nearest to from. Regions without a known position come last, sorted by code.
func (a *Assignment) nearestRegion(region geo.Region, from geo.Vector) geo.Region {
	const unknown = 1e6 // km; more than any distance on Earth
	if len(a.pops[region]) > 0 {
		return region
	}
	best, bestDistance := geo.Region(""), math.Inf(1)
	for _, r := range a.regions {
		distance := unknown
		if at := a.pops[r][0].Position; from.Known() && at.Known() {
			distance = from.Distance(at)
		}
		if distance < bestDistance {
			best, bestDistance = r, distance
		}
	}
	return best
}

// rendezvousHash returns the FNV-1a hash of both names, mixed once more. Without that, names that
// differ only at their end would have the same order for all ids.
func rendezvousHash(node, id string) uint64 {
	h := uint64(14695981039346656037)
	for _, s := range [...]string{node, "\x00", id} {
		for i := range len(s) {
			h = (h ^ uint64(s[i])) * 1099511628211
		}
	}
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}
