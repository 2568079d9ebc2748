package route

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

func equalBackends(n int, limit int64) (all []mesh.Backend) {
	for i := range n {
		all = append(all, backend(fmt.Sprint("b", i), "sa", soft(100), hard(limit)))
	}
	return all
}

// crowd is clients that send one request after another to a sharingMesh, whose POPs report out of step.
type crowd struct {
	*sharingMesh
	random  *rand.Rand
	waiting [3]int
	events  map[time.Time][]func()
	load    map[string]int64 // requests at each backend

	served int
	excess int // requests that began above the limit
}

const crowdStep = 5 * time.Millisecond

func newCrowd(backends []mesh.Backend, clients [3]int) *crowd {
	cr := &crowd{
		sharingMesh: newSharingMesh(backends...), random: rand.New(rand.NewPCG(1, 0)),
		waiting: clients, events: map[time.Time][]func(){}, load: map[string]int64{},
	}
	for pop := range cr.routers {
		cr.afterRandom(0, reports.UrgentEvery, func() { cr.report(pop) })
	}
	return cr
}

func (cr *crowd) after(d time.Duration, f func()) {
	at := cr.now.Add(max(d.Truncate(crowdStep), crowdStep))
	cr.events[at] = append(cr.events[at], f)
}

func (cr *crowd) afterRandom(least, most time.Duration, f func()) {
	cr.after(least+time.Duration(cr.random.Int64N(int64(most-least))), f)
}

func (cr *crowd) report(pop int) {
	cr.afterRandom(reports.UrgentEvery, 2*reports.UrgentEvery, func() { cr.report(pop) })
	report, due := cr.routers[pop].Report(&cr.reporters[pop], cr.now)
	report.POP, report.Seq = fmt.Sprint(pop), uint64(cr.now.UnixNano())
	for i, to := range cr.routers {
		if due && i != pop {
			cr.after(crowdStep, func() { to.Learn(report, cr.now) })
		}
	}
}

// admit serves the waiting clients of a POP, until a few have found no place.
func (cr *crowd) admit(pop int) {
	for misses := 0; misses < min(cr.waiting[pop], 4); {
		c := cr.routers[pop].Pick(Query{App: "myapp", Waits: true}, nil, cr.now, cr.random.Uint64())
		if c.Backend == nil {
			misses++
			continue
		}
		id, began := c.Backend.ID, cr.now
		cr.waiting[pop]--
		cr.load[id]++
		if cr.load[id] > c.Backend.HardLimit {
			cr.excess++
		}
		cr.afterRandom(200*time.Millisecond, 600*time.Millisecond, func() {
			c.Slot.Release(cr.now.Sub(began))
			cr.load[id]--
			cr.served++
			cr.waiting[pop]++
		})
	}
}

func (cr *crowd) run(d time.Duration) {
	for range d / crowdStep {
		cr.now = cr.now.Add(crowdStep)
		for _, f := range cr.events[cr.now] {
			f()
		}
		cr.admit(cr.random.IntN(len(cr.routers)))
	}
}

// TestLimitHoldsAtEachReplica allows a rare excess, because reports can cross.
func TestLimitHoldsAtEachReplica(t *testing.T) {
	for _, n := range []int{10, 20, 64, 256} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			if n > 64 {
				needs.Slow(t)
			}
			cr := newCrowd(equalBackends(n, 4), [3]int{3 * n, 3 * n, 3 * n})
			cr.run(4 * time.Second)
			t.Logf("%d of %d requests began above the limit", cr.excess, cr.served)
			if possible := 40 * n; cr.excess > 2+cr.served/500 || cr.served < possible*4/5 {
				t.Errorf("want hardly any, and four fifths of %d served", possible)
			}
		})
	}
}

func TestRisesNearALimitAreReportedAtOnce(t *testing.T) {
	m := newSharingMesh(equalBackends(256, 3)...)
	m.pick(0, 256, true)
	m.pass(reports.UrgentEvery)
	if known := m.routers[1].Reported(m.now)[0].Connections(); known != 256 {
		t.Errorf("another POP knows of %d of 256 connections", known)
	}
}

func TestClaimedPlacesAreNotFreeWhenTheCountFalls(t *testing.T) {
	m := newSharingMesh(equalBackends(1, 4)...)
	m.routers[1].Learn(reports.Report{POP: "0", Seq: math.MaxUint64 - 1, At: m.now, Counts: map[string]int64{"b0": 4}}, m.now)
	notes := reports.Notes{"claim": {dividing, {App: "b0", Text: "4"}}}
	m.routers[1].Learn(reports.Report{POP: "0", Seq: math.MaxUint64, At: m.now, Counts: map[string]int64{"b0": 1}, Notes: notes}, m.now)
	if waiting := m.pick(1, 1, true); waiting != 1 {
		t.Error("a client did not wait for places that another POP still claims")
	}
}

func TestCountsKeepUpWithTheTable(t *testing.T) {
	m := newSharingMesh(equalBackends(600, 3)...)
	m.pick(0, 600, true)
	m.pass(time.Second)
	m.closeAll(0)
	if m.pass(reports.Every); m.routers[0].WhenOpened() != nil {
		t.Error("a POP with unsent counts is idle")
	}
	m.pass(2 * time.Second)
	if stale := m.routers[1].Reported(m.now)[0].Connections(); stale > 0 || m.routers[0].WhenOpened() == nil {
		t.Errorf("another POP still counts %d connections; want none, and an idle POP", stale)
	}
}
