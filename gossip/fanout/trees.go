package fanout

import (
	"maps"
	"slices"
)

// maxOrigins limits the memory for names. Writes of further origins go over all links.
const maxOrigins = 1 << 16

// Trees records for every origin over which links its writes are forwarded.
type Trees struct {
	self        string
	ids         map[string]int // index of an origin in origins
	origins     []string
	links       map[string]*link
	sortedPeers []string // the keys of links
}

// link is a link to a neighbour. It carries the writes of all origins that are in neither set.
type link struct {
	notWanted bitSet // origins whose writes the neighbour should not send
	notSent   bitSet // origins whose writes the neighbour does not want
}

// NewTrees returns Trees without links for the POP self.
func NewTrees(self string) *Trees {
	return &Trees{self: self, ids: map[string]int{}, links: map[string]*link{}}
}

// Up adds a link to peer, or resets it. The link carries the writes of every origin.
func (t *Trees) Up(peer string) {
	if t.links[peer] == nil {
		t.sortedPeers = append(t.sortedPeers, peer)
		slices.Sort(t.sortedPeers)
	}
	t.links[peer] = &link{}
}

// Down removes the link to peer. It returns the origins whose writes came only over that link, by
// neighbour: each of these neighbours must be sent a graft for them.
func (t *Trees) Down(peer string) map[string][]string {
	lost := t.links[peer]
	if lost == nil {
		return nil
	}
	delete(t.links, peer)
	t.sortedPeers = slices.DeleteFunc(t.sortedPeers, func(p string) bool { return p == peer })
	grafts := map[string][]string{}
	for id, origin := range t.origins {
		if lost.notWanted.has(id) || origin == t.self || t.hasSource(id) {
			continue
		}
		for _, p := range t.sortedPeers {
			t.links[p].notWanted.clear(id)
			grafts[p] = append(grafts[p], origin)
		}
	}
	return grafts
}

// hasSource reports whether there is a link over which the origin's writes can arrive.
func (t *Trees) hasSource(id int) bool {
	for _, l := range t.links {
		if !l.notWanted.has(id) {
			return true
		}
	}
	return false
}

// Linked reports whether there is a link to the peer.
func (t *Trees) Linked(peer string) bool { return t.links[peer] != nil }

// Links returns the peers with a link, by name. The caller must not change the slice.
func (t *Trees) Links() []string { return t.sortedPeers }

// Targets appends to dst the neighbours to which a write of origin must be sent. from is the neighbour
// that it came from, or "" for a local write.
func (t *Trees) Targets(dst []string, origin, from string) []string {
	id := t.id(origin)
	for _, p := range t.sortedPeers {
		if p != from && p != origin && !t.links[p].notSent.has(id) {
			dst = append(dst, p)
		}
	}
	return dst
}

// First records that a new write of origin came from a neighbour. It returns true if that neighbour had
// been pruned and must be sent a graft: it is the fastest now.
func (t *Trees) First(origin, from string) (graft bool) {
	l, id := t.links[from], t.id(origin)
	if l == nil || !l.notWanted.has(id) {
		return false
	}
	l.notWanted.clear(id)
	return true
}

// Again records that a neighbour sent a write of origin that this POP already had. It returns true
// if the neighbour must be sent a prune. It returns false if no other link carries these writes.
func (t *Trees) Again(origin, from string) (prune bool) {
	l, id := t.links[from], t.id(origin)
	if l == nil || id < 0 {
		return false
	}
	if l.notWanted.has(id) {
		return true // the prune is on its way or was lost
	}
	l.notWanted.set(id)
	if origin != t.self && !t.hasSource(id) {
		l.notWanted.clear(id)
		return false
	}
	return true
}

// Seek records that the writes of these origins are requested from a peer. It returns true if there is
// a link to it, which must be sent a graft for them.
func (t *Trees) Seek(peer string, origins []string) bool {
	l := t.links[peer]
	if l == nil {
		return false
	}
	for _, o := range origins {
		l.notWanted.clear(t.id(o))
	}
	return true
}

// Pruned records that a peer no longer wants the writes of these origins.
func (t *Trees) Pruned(peer string, origins []string) {
	if l := t.links[peer]; l != nil {
		for _, o := range origins {
			l.notSent.set(t.id(o))
		}
	}
}

// Grafted records that a peer wants the writes of these origins again.
func (t *Trees) Grafted(peer string, origins []string) {
	if l := t.links[peer]; l != nil {
		for _, o := range origins {
			l.notSent.clear(t.id(o))
		}
	}
}

// Origins returns all known origins, by name.
func (t *Trees) Origins() []string { return slices.Sorted(maps.Keys(t.ids)) }

// Retain forgets the other POPs for which keep returns false. Their writes go over all links again.
func (t *Trees) Retain(keep func(origin string) bool) {
	for id := len(t.origins) - 1; id >= 0; id-- {
		if origin := t.origins[id]; origin != t.self && !keep(origin) {
			t.remove(id)
		}
	}
}

// remove forgets an origin, and gives its index to the last one.
func (t *Trees) remove(id int) {
	last := len(t.origins) - 1
	for _, l := range t.links {
		l.notWanted.move(last, id)
		l.notSent.move(last, id)
	}
	t.ids[t.origins[last]] = id
	delete(t.ids, t.origins[id])
	t.origins[id] = t.origins[last]
	t.origins = t.origins[:last]
}

// id returns the index of the origin, and adds it if it is new. It returns -1 if there are too many.
func (t *Trees) id(origin string) int {
	id, ok := t.ids[origin]
	if !ok {
		if len(t.origins) >= maxOrigins {
			return -1
		}
		id = len(t.origins)
		t.ids[origin] = id
		t.origins = append(t.origins, origin)
	}
	return id
}

// bitSet is a set of small integers. Negative ones are never in it.
type bitSet []uint64

func (b bitSet) has(i int) bool { return i >= 0 && i/64 < len(b) && b[i/64]&(1<<(i%64)) != 0 }

func (b bitSet) clear(i int) {
	if i >= 0 && i/64 < len(b) {
		b[i/64] &^= 1 << (i % 64)
	}
}

func (b *bitSet) set(i int) {
	if i < 0 {
		return
	}
	for i/64 >= len(*b) {
		*b = append(*b, 0)
	}
	(*b)[i/64] |= 1 << (i % 64)
}

// move gives to the state of from, and clears from.
func (b *bitSet) move(from, to int) {
	if b.has(from) {
		b.set(to)
	} else {
		b.clear(to)
	}
	b.clear(from)
}
