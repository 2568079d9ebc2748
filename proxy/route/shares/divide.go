package shares

import (
	"sort"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

// resizeTime is the time in which all POPs notice that one has come or gone. Their ranks depend on their number, so two
// could take the same slot of a remainder meanwhile. A POP that has noticed the change therefore takes none for this time.
const resizeTime = time.Second

// party is a POP in the division of one hard limit. Its open connections cannot be taken from it.
type party struct {
	open, wanted int64
	abstains     bool // see regional.Role
	inherited    regional.Inheritance
	lacksRank    bool // it takes nothing of a remainder, see resizeTime
}

// divide returns the slots that parties[self] gets of the limit. If not all get what they want,
// they are filled up to the same level (max-min fairness).
func divide(limit int64, parties []party, self int) int64 {
	left := func(level int64) int64 {
		n := limit
		for _, p := range parties {
			n -= max(p.open, min(p.wanted, level))
		}
		return n
	}
	if free := left(limit); free >= 0 {
		return min(parties[self].wanted, limit) + parties[self].freeShare(free, int64(len(parties)), int64(self))
	}
	level := max(0, int64(sort.Search(int(limit), func(n int) bool { return left(int64(n)) < 0 }))-1)
	remainder := left(level)
	for _, p := range parties[:self] {
		if p.open <= level && level < p.wanted {
			remainder--
		}
	}
	if remainder > 0 && !parties[self].lacksRank {
		level++
	}
	return min(level, parties[self].wanted)
}

// freeShare returns the party's share of the free slots, which count POPs share. The lowest ranks get the remainder.
func (p party) freeShare(free, count, rank int64) int64 {
	if p.abstains {
		return 0
	}
	if p.lacksRank {
		free -= free % count
	}
	return (max(0, free)+count-1-rank)/count + p.inherited.Share(free, count)
}

// rankAt returns a POP's rank for one backend, so that it is not always the same POPs that get the remainder.
func rankAt(backend string, byName, count int64) int64 {
	return (byName + int64(hashes.Mix(hashes.Of(backend))%uint64(count))) % count
}
