package route

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/internal/hashes"
)

// A backend that hangs up gets a few connections as trials. These follow the same rules as any other.
func TestTrialsFollowTheRules(t *testing.T) {
	const hardLimit = 3
	for name, c := range map[string]struct {
		isDown, wasTried bool
		want             int // of connections that stay open
	}{
		"up to the hard limit":                 {want: hardLimit},
		"none if it is down":                   {isDown: true},
		"none for a client that it has failed": {wasTried: true},
	} {
		f := newTraffic(2, 1, false, func(id string, _ int) time.Duration { return map[string]time.Duration{"a": refused}[id] })
		f.Update(snapshot("sa", backend("a", "sa", func(b *mesh.Backend) { b.HardLimit = hardLimit }), backend("b", "sa")), f.now)
		f.run(100)
		f.now = f.now.Add(f.every)
		f.settle()
		f.judge(f.now, c.isDown, "a")
		var tried []*Slot
		if c.wasTried {
			tried = append(tried, f.Slots.find("a"))
		}
		got := 0
		for i := range uint64(200) {
			if f.Pick(from("BR"), tried, f.now, hashes.Mix(i)).Backend.ID == "a" {
				got++
			}
		}
		if got != c.want {
			t.Errorf("%s: %d trials, want %d", name, got, c.want)
		}
	}
}
