//go:build slow

package soak

import (
	"cmp"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// condition is a state of the mesh.
type condition int

// The comments name the subject of a period.
const (
	cut           condition = iota // none; the period has the paths that are cut
	frozen                         // the POP; the period has all its paths
	dead                           // the POP, which was killed
	away                           // the POP, while it is dead, frozen, or on its way out or in
	cameOrWent                     // the POP, at the moment when others lose it or find it again
	upgraded                       // the POP, while it hands over
	fullDisk                       // the POP, until it has caught up
	backendOut                     // the backend, until all POPs use it again
	backendChange                  // the backend, at the moment when it goes out, and while it comes back
	stalled                        // the POP, which has not answered in time; this explains findings, and allows none
)

// paths reports whether a fault affects the path between two POPs.
type paths func(from, to string) bool

// around returns the paths between a group of POPs and all others.
func around(group ...string) paths {
	return func(from, to string) bool { return slices.Contains(group, from) != slices.Contains(group, to) }
}

type period struct {
	condition condition
	subject   string
	from, to  time.Time
	paths     paths // of cut and frozen
}

type history []period

// find returns the periods that include a time, or have ended at most grace before it. With subjects, it returns only theirs.
func (h history) find(c condition, at time.Time, grace time.Duration, subjects ...string) (found history) {
	for _, p := range h {
		isMeant := p.condition == c && (len(subjects) == 0 || slices.Contains(subjects, p.subject))
		if isMeant && !at.Before(p.from) && !at.After(p.to.Add(grace)) {
			found = append(found, p)
		}
	}
	return found
}

// holds reports whether find finds a period.
func (h history) holds(c condition, at time.Time, grace time.Duration, subjects ...string) bool {
	return len(h.find(c, at, grace, subjects...)) > 0
}

func (h history) has(c condition) bool {
	return slices.ContainsFunc(h, func(p period) bool { return p.condition == c })
}

// cutsAt returns the periods that keep POPs from reaching each other at a time.
func (h history) cutsAt(at time.Time) history {
	return slices.Concat(h.find(cut, at, mergeTime), h.find(frozen, at, mergeTime))
}

// sideOf returns the POPs that a POP reaches in spite of these cuts, also by detours. So one cut path makes no partition.
func (h history) sideOf(pop string) []string {
	side := []string{pop}
	for i := 0; i < len(side); i++ {
		for _, peer := range popNames {
			isCut := slices.ContainsFunc(h, func(p period) bool { return p.paths(side[i], peer) })
			if !isCut && !slices.Contains(side, peer) {
				side = append(side, peer)
			}
		}
	}
	return side
}

// areOnOneSide reports whether all the POPs reach each other in spite of these cuts.
func (h history) areOnOneSide(pops []string) bool {
	side := h.sideOf(pops[0])
	return !slices.ContainsFunc(pops, func(pop string) bool { return !slices.Contains(side, pop) })
}

// partitionedSeconds returns for how many seconds since a time the mesh has had more than one side.
func (h history) partitionedSeconds(since time.Time) (n int) {
	for at := since; at.Before(time.Now()); at = at.Add(time.Second) {
		if !h.cutsAt(at).areOnOneSide(popNames) {
			n++
		}
	}
	return n
}

// lendersOf returns the POPs in the order in which they become the lender of a region: its own POPs first, by rendezvous hashing.
func lendersOf(region string) []string {
	ranked := slices.SortedFunc(slices.Values(popNames), func(a, b string) int {
		return cmp.Compare(mesh.Score(mesh.Hash(region), b, 1), mesh.Score(mesh.Hash(region), a, 1))
	})
	own := popsOf(region)
	isOwn := func(pop string) bool { return slices.Contains(own, pop) }
	isFar := func(pop string) bool { return !isOwn(pop) }
	return slices.Concat(slices.DeleteFunc(slices.Clone(ranked), isFar), slices.DeleteFunc(ranked, isOwn))
}
