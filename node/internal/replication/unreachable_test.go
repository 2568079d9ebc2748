package replication

import (
	"testing"
	"time"
)

func TestContactsWithoutStream(t *testing.T) {
	type step struct {
		now, contact, stream int // seconds
		isPending, hasFailed bool
	}
	for name, steps := range map[string][]step{
		"the peer is down":        {{20, 5, 10, false, false}, {60, 5, 10, false, false}},
		"the peer restarts":       {{12, 11, 10, true, false}, {40, 39, 10, true, false}, {100, 99, 90, true, false}},
		"one contact is no proof": {{2, 1, 0, true, false}, {60, 1, 0, true, false}, {100, 1, 0, false, false}},
		"no stream follows":       {{2, 1, 0, true, false}, {12, 11, 0, true, false}, {20, 19, 0, true, true}, {120, 19, 0, false, false}},
	} {
		var c contacts
		at := func(seconds int) time.Time { return time.Unix(int64(seconds), 0) }
		for _, s := range steps {
			if isPending, hasFailed := c.update(at(s.now), at(s.contact), at(s.stream)); isPending != s.isPending || hasFailed != s.hasFailed {
				t.Errorf("%s: got %v and %v at %+v", name, isPending, hasFailed, s)
			}
		}
	}
}
