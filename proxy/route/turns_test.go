package route

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// serveQueues keeps requests of the given length waiting at the busy POPs. It returns the longest time for which one
// of them got no place, and the number of requests that each has begun.
func (m *sharingMesh) serveQueues(t *testing.T, limit int64, length time.Duration, busy ...int) (longest time.Duration, served [3]int) {
	ends, last := map[time.Time][]Choice{}, [3]time.Time{m.now, m.now, m.now}
	for end := m.now.Add(20 * time.Second); m.now.Before(end); m.pass(reports.UrgentEvery) {
		for _, c := range ends[m.now] {
			c.Slot.Release(length)
		}
		for _, pop := range busy {
			m.open[pop] = nil
			if m.pick(pop, 5, true); m.open[pop] != nil {
				ends[m.now.Add(length)], last[pop] = append(ends[m.now.Add(length)], m.open[pop]...), m.now
			}
			longest, served[pop] = max(longest, m.now.Sub(last[pop])), served[pop]+len(m.open[pop])
		}
		if n := m.routers[0].own("web") + m.routers[1].own("web") + m.routers[2].own("web"); n > limit {
			t.Fatalf("%d requests at once after %v", n, m.now.Sub(noon))
		}
	}
	return longest, served
}

func TestNoPOPStarves(t *testing.T) {
	const short = 100 * time.Millisecond
	for name, c := range map[string]struct {
		limit, streams  int64 // the streams are at the first POP
		length, longest time.Duration
		busy            []int
	}{
		"one place, two POPs":    {1, 0, short, time.Second, []int{0, 2}},
		"one place, three POPs":  {1, 0, short, 2 * time.Second, []int{0, 1, 2}},
		"two places, three POPs": {2, 0, short, time.Second, []int{0, 1, 2}},
		"slow requests":          {1, 0, time.Second, 3500 * time.Millisecond, []int{0, 1, 2}},
		"streams fill a share":   {4, 2, short, time.Second, []int{0, 1}},
		"streams leave a place":  {4, 3, short, 2 * time.Second, []int{0, 1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newSharingMesh(backend("web", "sa", hard(c.limit)))
			m.burst([3]int{int(c.streams), 0, 0})
			longest, served := m.serveQueues(t, c.limit, c.length, c.busy...)
			possible := int(c.limit-c.streams) * int(20*time.Second/c.length)
			t.Logf("a POP had no place for %v; served %v of %d", longest, served, possible)
			if longest > c.longest || served[0]+served[1]+served[2] < possible*3/4 {
				t.Errorf("want at most %v, and three quarters served", c.longest)
			}
		})
	}
}

func TestPlaceIsWantedWhileAnotherPOPWaits(t *testing.T) {
	m := newSharingMesh(backend("web", "sa", hard(1)))
	m.burst([3]int{1, 0, 0})
	for _, waiting := range []int{0, 1, 0} {
		for range 3 * time.Second / reports.UrgentEvery {
			m.pick(1, waiting, true)
			m.pass(reports.UrgentEvery)
		}
		if got := m.routers[0].IsWanted(m.open[0][0], m.now); got != (waiting > 0) {
			t.Errorf("wanted: %v while %d wait", got, waiting)
		}
	}
}
