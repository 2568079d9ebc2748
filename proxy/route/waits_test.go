package route

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// pollingQueue stands for a queue whose requests the test picks for.
type pollingQueue struct{}

func (pollingQueue) Serve()   {}
func (pollingQueue) Len() int { return 1 }

func singleWorkers(n int) (backends []mesh.Backend) {
	for i := range n {
		backends = append(backends, backend(fmt.Sprint("b", i), "sa", hard(1)))
	}
	return backends
}

func TestReserveGoesToAWaitingClient(t *testing.T) {
	for name, c := range map[string]struct {
		holderHasTCP, waiterHasTCP bool
		want                       int
	}{
		"requests":            {want: 4},
		"a TCP client waits":  {waiterHasTCP: true, want: 4},
		"TCP clients keep it": {holderHasTCP: true, want: 2},
	} {
		t.Run(name, func(t *testing.T) {
			m := newSharingMesh(backend("web", "sa", hard(4)))
			pick := func(pop int, isTCP bool) {
				m.routers[pop].Pick(Query{App: "myapp", Waits: true, IsTCP: isTCP}, nil, m.now, 1)
			}
			m.burst([3]int{0, 4, 0})
			pick(1, c.holderHasTCP)
			m.pass(reports.UrgentEvery)
			m.closeAll(1)
			if !c.waiterHasTCP {
				m.routers[0].Waitlist().Add(pollingQueue{}, "myapp")
			}
			for range reports.Every / reports.UrgentEvery {
				for range 4 - m.routers[0].own("web") {
					pick(0, c.waiterHasTCP)
				}
				m.pass(reports.UrgentEvery)
			}
			if got := m.routers[0].own("web"); got != int64(c.want) {
				t.Errorf("the waiting POP has %d of 4 idle slots, want %d", got, c.want)
			}
		})
	}
}

func TestWhenAnIdleBackendIsReportedAsBusy(t *testing.T) {
	for name, c := range map[string]struct {
		backends, otherApps int
		from, to            time.Duration
	}{
		"at the next tick":            {2, 0, 0, reports.UrgentEvery},
		"also with many apps":         {2, 60, 0, reports.UrgentEvery},
		"late, if there is no choice": {1, 0, time.Second, smallChangeDelay + reports.Every},
	} {
		t.Run(name, func(t *testing.T) {
			var backends []mesh.Backend
			for i := range c.backends {
				backends = append(backends, backend(fmt.Sprint("b", i), "sa", soft(100)))
			}
			for i := range c.otherApps {
				backends = append(backends, backend(fmt.Sprint("other", i), "sa", app(fmt.Sprint(i))))
			}
			m := newSharingMesh(backends...)
			for i := range c.otherApps {
				m.routers[0].Pick(Query{App: fmt.Sprint(i)}, nil, m.now, 1).Slot.Release(0)
			}
			m.reporters[0].sender.SetCount("b0", 0, m.now)
			m.tell(0, 1, 2)
			began := m.now
			m.routers[0].load("b0", 1)
			for m.routers[1].Slots.Get("b0").Stats().Others == 0 && m.now.Sub(began) < reports.Lifetime {
				m.pass(reports.UrgentEvery)
			}
			if took := m.now.Sub(began); took < c.from || took > c.to {
				t.Errorf("a peer knew after %v, want %v to %v", took, c.from, c.to)
			}
		})
	}
}
