package route

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

func TestPlaceIsWantedWhileItsBackendAnswersNothing(t *testing.T) {
	for pop := range 2 {
		m := newSharingMesh(backend("web", "sa"))
		m.burst([3]int{1, 1, 0})
		m.pass(2 * smallChangeDelay)
		expect := func(when string, want bool) {
			if got := m.routers[0].IsWanted(m.open[0][0], m.now); got != want {
				t.Errorf("request at POP %d, %s: wanted is %v", pop, when, got)
			}
		}
		slot := m.open[pop][0].Slot
		slot.BeginRequest(m.now)
		for range 4 {
			slot.BeginRequest(m.now)
			m.pass(occupancy.StallTime / 2)
			expect("while others are answered", false)
			slot.EndRequest(true, m.now)
		}
		m.pass(2 * occupancy.StallTime)
		expect("without answers", true)
		slot.EndRequest(false, m.now)
		m.pass(2 * occupancy.StallTime)
		expect("after its end", false)
	}
}
