package route

import (
	"sync"
	"sync/atomic"
	"testing"
)

// A pick may have a table with a limit that the reporter's snapshot still lacks.
func TestClaimedShareStaysFrozenWhileItIsReset(t *testing.T) {
	snap := snapshot("sa")
	slot := newRouter(snap).Slots.Get("db")
	slot.freezeShare()
	d := &division{claimed: map[string]bool{"db": true}}
	var reporter sync.WaitGroup
	var isDone atomic.Bool
	reporter.Go(func() {
		defer isDone.Store(true)
		for range 200_000 {
			d.addSlots([]*Slot{slot}, snap)
		}
	})
	defer reporter.Wait()
	for share := &slot.readUsage().share; !isDone.Load(); {
		if !share.divided.Load() {
			t.Fatal("a pick could take a free slot that a peer has claimed")
		}
	}
}
