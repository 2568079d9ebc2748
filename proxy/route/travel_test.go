package route

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	farTrip      = 150 * time.Millisecond
	shortRequest = 50 * time.Millisecond
)

// newRegions returns a mesh with a POP in sa and two in eu.
func newRegions(backends ...mesh.Backend) *sharingMesh {
	m := &sharingMesh{now: noon}
	for i, region := range []geo.Region{"sa", "eu", "eu"} {
		snap := snapshot(region, backends...)
		snap.Self.Node, snap.Services = string(rune('0'+i)), []mesh.Service{{App: "myapp", HTTP: mesh.HTTP1}}
		m.routers[i] = newRouter(snap)
		m.routers[i].SetRoundTrips(map[geo.Region]time.Duration{"sa": farTrip, "eu": farTrip})
		m.reporters[i].Divides.Store(true)
	}
	m.pass(time.Second)
	return m
}

// newFullRegion is newRegions with four slots in each region. The first POP holds those of sa, and its requests take the given time.
func newFullRegion(request time.Duration) *sharingMesh {
	m := newRegions(backend("near", "sa", hard(4)), backend("far", "eu", hard(4)))
	m.routers[0].Pick(Query{App: "myapp"}, nil, m.now, 1).Slot.Release(request)
	m.burst([3]int{4, 0, 0})
	return m
}

// reportLoad makes the first POP hear that each POP of eu has this load.
func (m *sharingMesh) reportLoad(percent string) {
	for _, pop := range []string{"1", "2"} {
		notes := reports.Notes{"claim": {dividing}, loadTopic: {{App: "myapp", Text: "eu " + percent}}}
		m.routers[0].Learn(reports.Report{POP: pop, Seq: uint64(m.now.UnixNano()) + 1, At: m.now, Notes: notes}, m.now)
	}
}

// longQueue stands for a queue of many requests.
type longQueue struct{ pollingQueue }

func (longQueue) Len() int { return 20 }

func TestWhenARequestLeavesItsFullRegion(t *testing.T) {
	beside := func(percent string) func(*sharingMesh) { return func(m *sharingMesh) { m.reportLoad(percent) } }
	waiting, hasWaited := Query{Waits: true}, Query{}
	for name, c := range map[string]struct {
		request time.Duration
		event   func(*sharingMesh)
		query   Query
		want    string // "far", "stays" for a round trip, or "queues"
	}{
		"a short request":         {shortRequest, nil, waiting, "stays"},
		"after its wait":          {shortRequest, nil, hasWaited, "far"},
		"a job":                   {time.Second, nil, waiting, "far"},
		"a TCP client":            {shortRequest, beside("50"), Query{Waits: true, IsTCP: true}, "far"},
		"without a queue timeout": {shortRequest, beside("50"), Query{Waits: true, NoQueue: true}, "far"},
		"behind many":             {shortRequest, func(m *sharingMesh) { m.routers[0].Waitlist().Add(longQueue{}, "myapp") }, waiting, "far"},
		"after a long poll":       {shortRequest, func(m *sharingMesh) { m.open[0][0].Slot.ensureUsage().noteHold(time.Minute) }, waiting, "stays"},

		"beside a working region": {shortRequest, beside("30"), hasWaited, "far"},
		"beside a busy region":    {shortRequest, beside("40"), hasWaited, "queues"},
		"a job beside it":         {time.Second, beside("100"), hasWaited, "far"},
		"with an invalid load":    {shortRequest, beside("-90"), hasWaited, "far"},
		"after the reports of eu": {shortRequest, func(m *sharingMesh) { m.reportLoad("50"); m.now = m.now.Add(reports.SilentAfter) }, hasWaited, "far"},
		"if its backend frees no slot": {shortRequest, func(m *sharingMesh) {
			for range 3 {
				m.reportLoad("50")
				m.routers[0].Pick(Query{App: "myapp", Waits: true}, nil, m.now, 1)
				m.pass(stuckAfter / 2)
			}
			m.reportLoad("50")
		}, waiting, "far"},
		"long after it was last full": {shortRequest, func(m *sharingMesh) {
			m.routers[0].Pick(Query{App: "myapp", Waits: true}, nil, m.now, 1)
			m.pass(2 * stuckAfter)
		}, waiting, "stays"},
		"a job among quick calls": {2 * time.Millisecond, func(m *sharingMesh) {
			for i := range 200 {
				held := 2 * time.Millisecond
				if i%10 == 0 {
					held = time.Second
				}
				m.open[0][0].Slot.ensureUsage().noteHold(held)
			}
			m.routers[0].Waitlist().Add(longQueue{}, "myapp")
		}, waiting, "far"},
		"if its backend is broken": {shortRequest, func(m *sharingMesh) {
			m.reportLoad("50")
			m.routers[0].Judge([]HealthStatus{{Backend: "near", Down: true}}, m.now)
		}, waiting, "far"},
	} {
		m := newFullRegion(c.request)
		if c.event != nil {
			c.event(m)
		}
		c.query.App = "myapp"
		got := "queues"
		if choice := m.routers[0].Pick(c.query, nil, m.now, 1); choice.Backend != nil {
			got = choice.Backend.ID
		} else if choice.Lacks == "near" && choice.MaxWait() == farTrip {
			got = "stays"
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestPOPReportsItsLoadOnlyWhileItHasOne(t *testing.T) {
	m := newFullRegion(shortRequest)
	m.pass(10 * time.Second)
	if load := m.routers[1].peerLoads["0"][reports.AppRegion{App: "myapp", Region: "sa"}]; load < 95 || load > 100 {
		t.Errorf("with all slots in use, the load is %d %%", load)
	}
	m.closeAll(0)
	m.pass(10 * time.Second)
	if notes := m.routers[1].PeerNotes(loadTopic, m.now); len(notes) > 0 {
		t.Errorf("an idle POP reports %v", notes)
	}
}

func TestRegionWithRoomIsNotBusy(t *testing.T) {
	for name, c := range map[string]struct {
		backends []mesh.Backend
		held     int
	}{
		"180 free slots":             {[]mesh.Backend{backend("large", "sa", hard(1000))}, 820},
		"a backend without a limit":  {[]mesh.Backend{backend("small", "sa", hard(4)), backend("overflow", "sa", hard(0))}, 40},
		"a queue beside a free half": {[]mesh.Backend{backend("a", "sa", hard(4)), backend("b", "sa", hard(4))}, 4},
	} {
		m := newRegions(append(c.backends, backend("far", "eu", hard(4)))...)
		for range 20 {
			m.burst([3]int{c.held - len(m.open[0]), 0, 0})
		}
		if c.held == 4 {
			m.routers[0].Waitlist().Add(longQueue{}, "myapp")
		}
		m.pass(10 * time.Second)
		if load := m.routers[1].peerLoads["0"][reports.AppRegion{App: "myapp", Region: "sa"}]; load >= 80 || len(m.open[0]) != c.held {
			t.Errorf("%s: the load is %d %% with %d requests", name, load, len(m.open[0]))
		}
	}
}

func TestExplainSaysWhatKeepsARequestNear(t *testing.T) {
	m := newFullRegion(shortRequest)
	for _, want := range []string{
		"goes to far: lowest score in the other regions; no backend in the client's or the POP's region takes new connections. A request first waits up to 150 ms for a slot in sa",
		`has to wait for a backend of app "myapp". A request first waits up to 150 ms for a slot in sa, because a farther backend would not be quicker. Region eu needs its slots`,
	} {
		if e := m.routers[0].Explain(Query{App: "myapp"}, m.now, 1); !strings.Contains(e.Sentence(), want) {
			t.Errorf("%s\nwant: %s", e.Sentence(), want)
		}
		m.reportLoad("50")
	}
}
