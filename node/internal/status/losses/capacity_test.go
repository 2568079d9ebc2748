package losses_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
)

func TestMonitor(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	for name, c := range map[string]struct {
		serving []int // one for each ten seconds
		want    string
	}{
		"one of two regions is switched off": {[]int{12, 6}, "[]"},
		"most are gone":                      {[]int{12, 1}, "12 to 1 after 10s"},
		"in small steps":                     {[]int{12, 10, 8, 6, 5, 3}, "12 to 3 after 50s"},
		"slowly, as traffic falls":           {[]int{12, 12, 11, 11, 10, 10, 9, 9, 8, 8, 7, 7, 6, 6, 5, 5, 5, 4, 4, 4, 4, 3, 3, 3}, "[]"},
		"the only one":                       {[]int{1, 0}, "1 to 0 after 10s"},
		"two of three":                       {[]int{3, 1}, "[]"},
		"they come back":                     {[]int{12, 1, 1, 12}, "[]"},
		"some come back":                     {[]int{12, 1, 2}, "12 to 2 after 10s"},
		"an app that never served":           {[]int{0, 0}, "[]"},
		"they stay away for a while":         {append([]int{12}, make([]int, 300)...), "12 to 0 after 10s"},
		"they stay away for an hour":         {append([]int{12}, make([]int, 400)...), "[]"},
	} {
		var m losses.CapacityMonitor
		for i, n := range c.serving {
			m.Update(map[string]int{"other": 5, "web": n}, start.Add(time.Duration(i)*10*time.Second))
		}
		got := "[]"
		for _, l := range m.Losses() {
			got = fmt.Sprintf("%d to %d after %s", l.Before, l.Left, l.Since.Sub(start))
			if l.App != "web" {
				t.Errorf("%s: %+v", name, l)
			}
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// TestQuietMesh: the counts come when something changes, which may be rare.
func TestQuietMesh(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	var m losses.CapacityMonitor
	m.Update(map[string]int{"web": 12}, start)
	m.Update(map[string]int{"web": 0}, start.Add(5*time.Hour))
	if l := m.Losses(); len(l) != 1 || l[0].Before != 12 {
		t.Errorf("%+v", l)
	}
}
