package fanout

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// Peer is another POP of the mesh.
type Peer struct {
	Node string
	RTT  time.Duration // 0 if unknown, which counts as far
	Down bool          // does not answer; Choose also returns a replacement
}

// maxDown is the largest number of POPs that are down to choose on each side of the ring and in
// each group by distance. They may come back, and after a network partition the two sides must find
// each other.
const maxDown = 8

// Choose returns the POPs to which self should have links, by name: the next one in both directions
// on the ring, and others by distance. Together with the links that other POPs choose, self then has
// about Degree links. POPs that are down are included, and others to replace them.
func Choose(self string, peers []Peer) []string {
	s := &selection{chosen: map[string]bool{}}
	for _, p := range peers {
		if p.Node == self {
			continue
		}
		d := candidate{Peer: p, position: ringPosition(p.Node), randomOrder: hash(self, p.Node), distance: math.MaxInt64}
		if p.RTT > 0 {
			d.distance = p.RTT.Truncate(time.Millisecond) // within a city the order is random
		}
		s.candidates = append(s.candidates, d)
	}
	s.chooseRing(self)
	s.chooseNearAndMiddle()
	return slices.Sorted(maps.Keys(s.chosen))
}

type candidate struct {
	Peer
	position    uint64 // on the ring
	randomOrder uint64 // differs for every POP (rendezvous hashing)
	distance    time.Duration
}

// ringPosition returns the position of a POP on the ring. It does not depend on the POP's location.
func ringPosition(node string) uint64 { return hash("ring", node) }

type selection struct {
	candidates []candidate
	chosen     map[string]bool
}

// chooseRing chooses the next POP in each direction of the ring.
func (s *selection) chooseRing(self string) {
	slices.SortFunc(s.candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.Node, b.Node))
	})
	position := ringPosition(self)
	next, _ := slices.BinarySearchFunc(s.candidates, self, func(p candidate, self string) int {
		return cmp.Or(cmp.Compare(p.position, position), cmp.Compare(p.Node, self))
	})
	ascending := slices.Concat(s.candidates[next:], s.candidates[:next])
	s.chooseNext(ascending)
	slices.Reverse(ascending)
	s.chooseNext(ascending)
}

// chooseNext chooses the first POP in list that is not down, and up to maxDown that are down before it.
// There is no limit to how far it looks: otherwise the ring could have a gap.
func (s *selection) chooseNext(list []candidate) {
	for i, p := range list {
		if !p.Down || i < maxDown {
			s.chosen[p.Node] = true
		}
		if !p.Down {
			return
		}
	}
}

// chooseNearAndMiddle chooses near POPs and POPs from the middle third by distance. It chooses only half
// of what Degree requires, because other POPs choose links to this one.
func (s *selection) chooseNearAndMiddle() {
	count := int(math.Round(float64(Degree(len(s.candidates)+1)-2) / 2))
	middleCount := count * 2 / 5 // near : middle = 3 : 2
	slices.SortFunc(s.candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.distance, b.distance), compareRandomOrder(a, b))
	})
	third := len(s.candidates) / 3
	middle := slices.Clone(s.candidates[third : len(s.candidates)-third])
	slices.SortFunc(middle, compareRandomOrder)
	missing := s.chooseFrom(middleCount, middle)
	s.chooseFrom(count-middleCount+missing, s.candidates)
}

func compareRandomOrder(a, b candidate) int {
	return cmp.Or(cmp.Compare(a.randomOrder, b.randomOrder), cmp.Compare(a.Node, b.Node))
}

// chooseFrom chooses the first n POPs in list that are not down and not chosen yet, and up to maxDown
// that are down. It returns how many of the n it did not find.
func (s *selection) chooseFrom(n int, list []candidate) int {
	down := 0
	for _, p := range list {
		switch {
		case n <= 0:
			return 0
		case s.chosen[p.Node]:
		case !p.Down:
			s.chosen[p.Node] = true
			n--
		case down < maxDown:
			s.chosen[p.Node] = true
			down++
		}
	}
	return n
}
