package route

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// upgradeFirst replaces the router of the first POP by that of a successor.
func (m *sharingMesh) upgradeFirst() *Router {
	m.restart(0)
	m.routers[0].Unheard().Await([]string{"1", "2"}, m.now)
	return m.routers[0]
}

func limitedDB(limit int64) mesh.Backend { return backend("db", "sa", hard(limit)) }

func TestSuccessorTakesNoSlotBeforeAllPeersHaveReported(t *testing.T) {
	m := newSharingMesh(limitedDB(10))
	m.burst([3]int{0, 0, 8})
	successor := m.upgradeFirst()
	m.cutOff[2] = true
	for range 20 {
		if waiting := m.pick(0, 10, true); waiting != 10 {
			t.Fatalf("%d of 10 clients wait, while the POP with 8 slots has not reported", waiting)
		}
		m.pass(reports.UrgentEvery)
	}
	m.cutOff[2] = false
	whole := m.routers[2].Whole(&m.reporters[2], m.now)
	whole.POP = "2"
	successor.Learn(whole, m.now)
	if open := m.burst([3]int{10, 0, 0}); open[0] != 2 {
		t.Errorf("the successor has %d slots, want the 2 free ones", open[0])
	}
}

func TestEndOfASuccessorsWait(t *testing.T) {
	for name, c := range map[string]struct {
		cutOff [3]bool
		failed []string
		isLong bool
	}{
		"all report":          {},
		"one is silent":       {cutOff: [3]bool{2: true}, isLong: true},
		"one has failed":      {cutOff: [3]bool{2: true}, failed: []string{"2"}},
		"all seem to be dead": {cutOff: [3]bool{0: true}, failed: []string{"1", "2"}, isLong: true},
	} {
		m := newSharingMesh(limitedDB(10))
		m.cutOff = c.cutOff
		m.upgradeFirst().Unheard().SetFailed(c.failed)
		if id, waited := m.connect(nthClient(1)); id != "db" || (waited >= reports.SilentAfter) != c.isLong {
			t.Errorf("%s: the client got %q after %v", name, id, waited)
		}
	}
}

func TestSuccessorServesLimitsThatAreNotSharedAtOnce(t *testing.T) {
	counted := limitedDB(10)
	counted.At = "0"
	for name, b := range map[string]mesh.Backend{"no limit": limitedDB(0), "counted at this POP": counted} {
		m := newSharingMesh(b)
		m.upgradeFirst()
		if m.pick(0, 1, true); len(m.open[0]) != 1 {
			t.Errorf("%s: the client got no slot", name)
		}
	}
}

func TestFirstWholeReportKeepsTheReceiverDividing(t *testing.T) {
	m := newSharingMesh(limitedDB(9))
	whole := m.upgradeFirst().Whole(&m.reporters[0], m.now)
	whole.POP, whole.Incarnation = "0", 1
	m.routers[1].Learn(whole, m.now)
	m.routers[1].Report(&m.reporters[1], m.now)
	if m.pick(1, 9, true); len(m.open[1]) != 3 {
		t.Errorf("a peer took %d of 9 slots without a claim, want 3", len(m.open[1]))
	}
}
