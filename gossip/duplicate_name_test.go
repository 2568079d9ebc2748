package gossip

import (
	"testing"
	"testing/synctest"
	"time"
)

// A POP before 0.5 can send one such rejection by mistake while it stops.
func TestOneRejectionIsNoNameConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reports := 0
		m := &Replicator{cfg: Config{Node: "a", Conflict: func(Conflict) { reports++ }}}
		for want := range 2 {
			if m.reportConflict(&byeError{byeFor(errConflict)}, "b", ""); reports != want {
				t.Errorf("%d reports after %d rejections", reports, want+1)
			}
			time.Sleep(time.Second)
		}
	})
}
