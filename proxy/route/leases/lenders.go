package leases

import (
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	// repeatAfter is the time without an answer after which a POP asks its lender again.
	repeatAfter = 500 * time.Millisecond
	// silentAfter is the time without an answer after which it keeps its ceilings, and asks the next lender.
	silentAfter = 1500 * time.Millisecond
	// takeOverTime is how long a new lender is unsure. In that time, each POP has noticed the change and told it,
	// even one that had an answer just before the old lender died.
	takeOverTime = renewEvery + silentAfter
)

// Candidate is a live POP that can lend slots.
type Candidate struct{ Name, Region string }

// lenders knows the lender of each region, as this POP sees the mesh.
type lenders struct {
	self       Candidate
	peers      []Candidate
	isLost     func(pop string) bool
	byRegion   map[string]string
	ownSince   map[string]time.Time // the regions for which this POP is the lender
	unanswered map[string]*question // by POP
	isStale    bool                 // byRegion may be wrong
}

// question is the wait for the answer of a lender.
type question struct {
	askedAt, repeatedAt time.Time
	isGivenUp           bool // the lender is passed over until it answers
}

// of returns the lender of a region. That is one of its POPs if it has any, because most of its clients come to those.
func (l *lenders) of(region string, now time.Time) string {
	if name, isChosen := l.byRegion[region]; isChosen {
		return name
	}
	hash := mesh.Hash(region)
	best, highest := l.self.Name, l.self.rank(region, hash)
	for _, c := range l.peers {
		if r := c.rank(region, hash); r > highest && !l.isPassedOver(c.Name) {
			best, highest = c.Name, r
		}
	}
	l.byRegion[region] = best
	if best != l.self.Name {
		delete(l.ownSince, region)
	} else if l.ownSince[region].IsZero() {
		l.ownSince[region] = now
	}
	return best
}

// rank orders the candidates for a region by rendezvous hashing. All releases must agree on it.
func (c Candidate) rank(region string, hash uint64) float64 {
	score := mesh.Score(hash, c.Name, 1)
	if c.Region != region {
		return -1 / score // below the region's own, in the same order
	}
	return score
}

// isPassedOver reports whether a POP does not answer. In a partition, its expired reports save the wait for that.
func (l *lenders) isPassedOver(pop string) bool {
	q := l.unanswered[pop]
	return q != nil && q.isGivenUp || l.isLost(pop)
}

// isSure reports whether this POP has been the lender of a region for long enough. A POP that takes another one for
// the lender is never sure, so a POP that alone cannot reach the lender gets few slots.
func (l *lenders) isSure(region string, now time.Time) bool {
	return l.of(region, now) == l.self.Name && now.Sub(l.ownSince[region]) >= takeOverTime
}

// update gives up the silent lenders, and chooses again if that can change anything.
func (l *lenders) update(now time.Time) {
	for _, q := range l.unanswered {
		if !q.isGivenUp && now.Sub(q.askedAt) > silentAfter {
			q.isGivenUp, l.isStale = true, true
		}
	}
	if !l.isStale {
		return
	}
	l.isStale = false
	maps.DeleteFunc(l.unanswered, func(pop string, _ *question) bool {
		return l.isLost(pop) || !slices.ContainsFunc(l.peers, func(c Candidate) bool { return c.Name == pop })
	})
	regions := slices.Collect(maps.Keys(l.byRegion))
	clear(l.byRegion)
	for _, region := range regions {
		l.of(region, now)
	}
}

// keepOnly forgets the other regions.
func (l *lenders) keepOnly(regions map[string]bool) {
	maps.DeleteFunc(l.byRegion, func(region, _ string) bool { return !regions[region] })
	maps.DeleteFunc(l.ownSince, func(region string, _ time.Time) bool { return !regions[region] })
}

// resume follows a stall of this process. Its lenders had no chance to answer, and its borrowers may have gone elsewhere.
func (l *lenders) resume(now time.Time) {
	clear(l.unanswered)
	for region := range l.ownSince {
		l.ownSince[region] = now
	}
	l.isStale = true
}

// isOverdue reports whether a lender must be asked again.
func (l *lenders) isOverdue(pop string, now time.Time) bool {
	q := l.unanswered[pop]
	return q != nil && now.Sub(q.repeatedAt) >= repeatAfter
}

// noteQuestion records that a message to a POP wants an answer.
func (l *lenders) noteQuestion(pop string, now time.Time) {
	if l.unanswered[pop] == nil {
		l.unanswered[pop] = &question{askedAt: now, repeatedAt: now}
	} else if l.isOverdue(pop, now) {
		l.unanswered[pop].repeatedAt = now
	}
}

// noteAnswer records that a message of a POP has come.
func (l *lenders) noteAnswer(pop string) {
	if q := l.unanswered[pop]; q != nil && q.isGivenUp {
		l.isStale = true
	}
	delete(l.unanswered, pop)
}
