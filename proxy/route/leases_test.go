package route

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/leases"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

func limitedBackend(id, app string, region geo.Region, limit int64) mesh.Backend {
	return mesh.Backend{ID: id, App: app, Region: region, Healthy: true, Weight: 1, SoftLimit: 100, HardLimit: limit}
}

// newLender returns the only POP of a large mesh that can lend, and lets it renew its leases for some time.
func newLender(backends ...mesh.Backend) (_ *Router, pass func(time.Duration) time.Time) {
	snap := snapshot("sa", backends...)
	snap.Self.Node = "self"
	r, now := newRouter(snap), noon
	r.SetLargeMesh(true)
	return r, func(d time.Duration) time.Time {
		for range d / leases.Interval {
			now = now.Add(leases.Interval)
			r.RenewLeases(1, nil, now)
		}
		return now
	}
}

// pickAll picks for n clients, and returns how many got a slot.
func pickAll(r *Router, n int, now time.Time) (served int) {
	for i := range n {
		if r.Pick(Query{App: "web", Waits: true}, nil, now, uint64(i)).Backend != nil {
			served++
		}
	}
	return served
}

func TestStartingPOPOfALargeMeshWaitsForItsLease(t *testing.T) {
	r, pass := newLender(limitedBackend("a", "web", "sa", 10))
	if c := r.Pick(Query{App: "web", Waits: true}, nil, noon, 0); c.Backend != nil || c.Lacks != "a" {
		t.Errorf("the first client gets %+v", c)
	}
	e := r.Explain(Query{App: "web"}, pass(leases.Interval), 0)
	if e.Lender != "self" || !strings.Contains(e.Sentence(), "waits for one. POP self is the lender") {
		t.Errorf("explain says: %s", e.Sentence())
	}
	served := pickAll(r, 20, pass(time.Second))
	if served += pickAll(r, 20, pass(2*leases.Interval)); served != 2 {
		t.Errorf("an unsure lender gives %d slots of 10", served)
	}
	if e := r.Explain(Query{App: "web"}, pass(4*time.Second), 0); e.Lender != "" {
		t.Errorf("with a reserve, explain says: %s", e.Sentence())
	}
}

func TestLenderCountsOtherPOPsByTheirReports(t *testing.T) {
	r, pass := newLender(limitedBackend("a", "web", "sa", 10))
	r.Learn(reports.Report{POP: "old", Seq: 1, At: noon, Counts: map[string]int64{"a": 6}}, noon)
	served := pickAll(r, 20, pass(4*time.Second))
	if served += pickAll(r, 20, pass(2*leases.Interval)); served != 4 {
		t.Errorf("%d clients are served beside 6 of 10", served)
	}
}

func TestOldCountsDoNotBlockALease(t *testing.T) {
	r, pass := newLender(limitedBackend("a", "web", "sa", 10))
	now := pass(4 * time.Second)
	r.Learn(reports.Report{POP: "other", Seq: 1, At: now, Counts: map[string]int64{"a": 10}}, now)
	r.ReceiveLeases("other", leases.Message{Asks: map[string]leases.Ask{"a": {Term: 1, Region: "sa", Limit: 10, WantsReserve: true}}}, now)
	if pickAll(r, 1, pass(2*leases.Interval)) != 1 {
		t.Error("the client waits, although the other POP has given its slots back")
	}
}

// A POP that counts fewer than six POPs takes slots by its share, while the others still ask the lender.
func TestLenderCountsAPOPThatNoLongerBorrowsByItsReports(t *testing.T) {
	for name, c := range map[string]struct {
		wantsReserve bool   // in its last ask
		incarnation  uint64 // of its report
	}{
		"it has ended its lease": {false, 1},
		"it was upgraded":        {true, 2},
	} {
		r, pass := newLender(limitedBackend("a", "web", "sa", 10))
		now := pass(4 * time.Second)
		last := leases.Ask{Term: 1, Region: "sa", Limit: 10, Open: 2, Need: 2, Held: 2, WantsReserve: c.wantsReserve}
		r.ReceiveLeases("other", leases.Message{Order: leases.Order{Incarnation: 1}, Asks: map[string]leases.Ask{"a": last}}, now)
		r.Learn(reports.Report{POP: "other", Incarnation: c.incarnation, Seq: 1, At: now, Counts: map[string]int64{"a": 7}}, now)
		served := 0
		for range 10 {
			served += pickAll(r, 20, pass(2*leases.Interval))
		}
		if served != 3 {
			t.Errorf("%s: %d clients are served beside 7 of 10", name, served)
		}
	}
}

func TestProcessWithoutSuccessorServesItsLastClientsWithoutALease(t *testing.T) {
	r, _ := newLender(limitedBackend("a", "web", "sa", 10))
	r.Retire(noon)
	if r.AskSuccessor(true, noon); pickAll(r, 5, noon) != 1 {
		t.Error("want one slot")
	}
}

func TestRetiredProcessGivesUpItsReserve(t *testing.T) {
	r, pass := newLender(limitedBackend("a", "web", "sa", 100))
	now := pass(5 * time.Second)
	for i := range 9 {
		r.Learn(reports.Report{POP: fmt.Sprint(i), Seq: 1, At: now}, now)
	}
	r.Retire(now)
	if served := pickAll(r, 100, now); served != 10 {
		t.Errorf("one of ten POPs keeps %d slots of 100", served)
	}
}

func TestLenderIsSureWhenADrainLeavesFewSlots(t *testing.T) {
	a, b := limitedBackend("a", "web", "sa", 8), limitedBackend("b", "web", "sa", 8)
	r, pass := newLender(a, b)
	r.Slots.used.leasing.scope = leases.Scope{}
	r.Slots.used.leasing.scope.Follow(10, noon) // a full mesh of ten
	now := pass(4 * time.Second)
	b.Draining = true
	snap := snapshot("sa", a, b)
	snap.Self.Node = "self"
	r.Update(snap, now)
	pickAll(r, 8, now)
	if served := pickAll(r, 8, pass(3*leases.Interval)); served != 8 {
		t.Errorf("%d clients of 8 are served", served)
	}
}

func TestIdlePOPKeepsAReserveForEachAppFirst(t *testing.T) {
	var backends []mesh.Backend
	for i := range 2 * maxLikely {
		backends = append(backends, limitedBackend(fmt.Sprintf("a%03d", i), "large", "sa", 10))
	}
	backends = append(backends, limitedBackend("b-far", "large", "eu", 1000), limitedBackend("c-near", "small", "sa", 1),
		limitedBackend("d-roomy", "far", "eu", 200), limitedBackend("e-scarce", "far", "us", 199))
	r, _ := newLender(backends...)
	var needs leaseNeeds
	needs.update(r.table.Load(), leases.AllApps, 99)
	regions, likely := needs.regions, needs.likely
	if len(regions) != 3 || len(likely) != maxLikely || !slices.Equal(likely[:4], []string{"d-roomy", "a000", "c-near", "a001"}) {
		t.Errorf("regions %v, reserves at %v", regions, likely)
	}
}

func TestFullMeshLeasesOnlyAppsWithFewerSlotsThanPOPs(t *testing.T) {
	for pops, want := range map[int][]string{5: nil, 6: {"few"}, 8: {"few"}, 9: {"few", "more"}} {
		r := newRouter(snapshot("sa", limitedBackend("a", "few", "sa", 1), limitedBackend("b", "more", "sa", 4), limitedBackend("c", "more", "eu", 4)))
		for i := range pops - 1 {
			r.Learn(reports.Report{POP: fmt.Sprint(i), Seq: 1, At: noon, Notes: reports.Notes{"claim": {dividing}}}, noon)
		}
		var rep Reporter
		rep.Divides.Store(true)
		r.Report(&rep, noon)
		if got := slices.DeleteFunc([]string{"few", "more"}, func(app string) bool { return !r.table.Load().hasTarget(app, (*Target).isLeased) }); !slices.Equal(got, want) {
			t.Errorf("%d POPs lease %v, want %v", pops, got, want)
		}
	}
}

func TestRegionHasALenderWhileItHasARowWithAHardLimit(t *testing.T) {
	for name, c := range map[string]struct {
		change    func(*mesh.Backend)
		hasLender bool
	}{
		"asleep":             {func(b *mesh.Backend) { b.Registration = &mesh.Registration{Failing: mesh.Asleep} }, true},
		"failing":            {func(b *mesh.Backend) { b.Registration = &mesh.Registration{Failing: "timeout"} }, true},
		"drained":            {func(b *mesh.Backend) { b.Draining = true }, true},
		"deleted":            {func(b *mesh.Backend) { b.Deleted = true }, false},
		"without a limit":    {func(b *mesh.Backend) { b.HardLimit = 0 }, false},
		"counted by its POP": {func(b *mesh.Backend) { b.At, b.Draining = "self", true }, false},
	} {
		b := limitedBackend("a", "web", "sa", 10)
		r, pass := newLender(b)
		awake := r.Snapshot()
		now := pass(4 * time.Second)
		c.change(&b)
		changed := *awake
		changed.Backends = awake.Backends.With(map[string]*mesh.Backend{"a": &b})
		r.Update(&changed, now)
		r.Update(awake, pass(time.Minute))
		served := pickAll(r, 10, pass(leases.Interval))
		served += pickAll(r, 10, pass(2*leases.Interval))
		if isSure := served > 2; isSure != c.hasLender {
			t.Errorf("%s: a backend that returns gets %d clients at once", name, served)
		}
	}
}

// Three more POPs report without clients. The first POP hears the last of them a moment before the others do, or loses it a moment later.
func TestLimitHoldsWhilePOPsDisagreeAboutLeases(t *testing.T) {
	for name, c := range map[string]struct{ heardBefore, heardThen []int }{
		"the sixth POP comes": {nil, []int{0}},
		"the sixth POP goes":  {[]int{0, 1, 2}, []int{0}},
	} {
		m := newSharingMesh(backend("db", "sa", hard(5)))
		passBesideIdlePOPs := func(hearSixth []int, d time.Duration) {
			for end := m.now.Add(d); m.now.Before(end); m.pass(reports.UrgentEvery) {
				for i, r := range m.routers {
					for _, pop := range []string{"3", "4", "5"} {
						r.Learn(reports.Report{POP: pop, Seq: uint64(m.now.UnixNano()), At: m.now, Notes: reports.Notes{"claim": {dividing}}}, m.now)
					}
					if !slices.Contains(hearSixth, i) {
						r.Forget("5", m.now)
					}
				}
			}
		}
		passBesideIdlePOPs(c.heardBefore, 10*time.Second)
		for range 2 * time.Second / reports.UrgentEvery { // so that the first POP gets all slots that it can, and frees them
			m.pick(0, 5, true)
			m.closeAll(0)
			passBesideIdlePOPs(c.heardThen, reports.UrgentEvery)
		}
		m.pick(0, 5, true)
		m.pick(1, 5, true)
		m.pick(2, 5, true)
		if open := len(m.open[0]) + len(m.open[1]) + len(m.open[2]); open > 5 {
			t.Errorf("%s: %d of 5 slots are taken", name, open)
		}
		for end := m.now.Add(2 * leases.Overlap); m.now.Before(end); passBesideIdlePOPs(nil, reports.UrgentEvery) {
			m.pick(1, 5, true)
		}
		if open := len(m.open[0]) + len(m.open[1]) + len(m.open[2]); open != 5 {
			t.Errorf("%s: %d of 5 slots are taken when the POPs agree again", name, open)
		}
	}
}
