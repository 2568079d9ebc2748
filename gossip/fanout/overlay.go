// Package fanout decides with which neighbours a POP of a large mesh has links, and along which
// links the writes of each POP are forwarded: one broadcast tree per origin.
//
//	neighbours := fanout.Choose("sa-1", peers)
//	t := fanout.NewTrees("sa-1")
//	t.Up("us-1")                          // there is a link to us-1
//	for _, to := range t.Targets(nil, origin, from) { push(to) }
//	graft := t.First(origin, from)        // a new write came from there
//	prune := t.Again(origin, from)        // a write arrived again
//
// The links form one undirected graph. It has a ring over all POPs, in an order that does not depend
// on their location. In addition each POP has links to near POPs and to some at medium distance.
//
// The trees follow Plumtree (Leitão, Pereira, Rodrigues: Epidemic Broadcast Trees, SRDS 2007), but
// with a tree for every origin instead of one for all. The first write of an origin goes over all
// links. A POP that gets a second copy prunes the link that it came over. What remains are the
// fastest links from that origin. Both sides of a pruned link still announce what they have. If that
// shows that a write is missing, the link is grafted: it carries the origin's writes again.
//
// Invariants:
//   - If all POPs use the same list, the graph connects all POPs that are not down.
//   - A POP never prunes the last link over which an origin's writes can arrive.
//   - The results depend only on the calls and their order.
//
// The package uses no clock, no random numbers and no network. It is not safe for concurrent use.
package fanout

import "math"

// Degree returns about how many neighbours a POP should have in a mesh of n POPs.
func Degree(n int) int {
	return max(3, int(math.Round(3*math.Log10(float64(max(n, 1))))))
}

// Most returns how many links a POP in a mesh of n POPs accepts. Beyond that it refuses links that it
// has not chosen itself.
func Most(n int) int { return 3 * Degree(n) }

// hash returns an evenly distributed hash (FNV-1a and the finalizer of MurmurHash3).
func hash(parts ...string) uint64 {
	h := uint64(14695981039346656037)
	for _, p := range parts {
		for i := range len(p) {
			h = (h ^ uint64(p[i])) * 1099511628211
		}
		h = (h ^ 0xff) * 1099511628211
	}
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
