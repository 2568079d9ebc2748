package overlay

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

// TestForgetsSignsOfLife: names of POPs that come and go, as those of containers, do not pile up.
func TestForgetsSignsOfLife(t *testing.T) {
	o := &Overlay{lastAlive: map[string]time.Time{}}
	now := time.Now()
	for i := range 1000 {
		now = now.Add(time.Minute)
		o.dropEarlierNames(nil, []poplist.POP{{Name: fmt.Sprint("pop-", i), Alive: true}}, now)
	}
	if n := len(o.lastAlive); n > 4 {
		t.Errorf("%d names remembered, want those of the last three minutes", n)
	}
}
