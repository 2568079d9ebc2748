package datalayer

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/gossip"
)

// headsOf returns the heads of n origins with the longest names and numbers.
func headsOf(n int) crdt.VersionVector {
	heads := crdt.VersionVector{}
	for i := range n {
		heads[crdt.Origin{Node: fmt.Sprintf("%0*d", crdt.MaxName, i), Epoch: math.MaxUint32}] = 1 << 62
	}
	return heads
}

func TestShortenedQuestion(t *testing.T) {
	for name, c := range map[string]struct {
		origins, announced, asked int
		isWhole                   bool
	}{
		"a small mesh asks for all":         {10, 9, 10, true},
		"a worn mesh asks for what is new":  {8000, 7998, 2, true},
		"a peer that lacks too many writes": {8000, 100, maxWrites, false},
	} {
		q := question{Writes: crdt.VersionVector{}.Missing(headsOf(c.origins))}
		short, isWhole := q.shortened(headsOf(c.announced))
		if len(short.Writes) != c.asked || isWhole != c.isWhole || len(q.Writes) != c.origins {
			t.Errorf("%s: asks for %d of %d writes, whole %v", name, len(short.Writes), len(q.Writes), isWhole)
		}
		if body, err := json.Marshal(short); err != nil || len(body) > gossip.MaxNoteBody/2 {
			t.Errorf("%s: the question has %d bytes (%v)", name, len(body), err)
		}
	}
}
