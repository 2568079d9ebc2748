package route

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// routerWithBackendAt returns the router of eu-1 with the backend db of pop. Another POP has reported that many connections.
func routerWithBackendAt(pop string, reported int64, now time.Time) *Router {
	rows := mesh.Rows{
		Backends: [][]any{{"db", "db", "eu", "192.0.2.1", int64(80), nil, nil, nil, int64(2), nil}},
		Pops:     [][]any{{"db", pop}},
	}
	r := NewRouter(affinity.NewAddresses(0, 0))
	r.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil), now)
	r.Learn(reports.Report{POP: "ap-1", Seq: 1, At: now, Whole: true, Counts: map[string]int64{"db": reported}}, now)
	return r
}

func TestTrialSkipsABackendThatItsPOPCannotAdmit(t *testing.T) {
	now := time.Unix(1e9, 0)
	answeredFull, uncounted := routerWithBackendAt("us-1", 0, now), routerWithBackendAt("region:us", 20, now)
	answeredFull.Slots.Get("db").FullAnswer().Record(now.Add(-time.Millisecond), now)
	for name, r := range map[string]*Router{"answered full": answeredFull, "full by reports, in a region": uncounted} {
		r.setTrials(r.Slots.Get("db"), 1)
		if c := r.Pick(Query{App: "db", IsTCP: true, FullSince: now.UnixNano()}, nil, now, 1); c.Backend != nil {
			t.Errorf("%s: the backend got a trial", name)
		}
	}
}

func TestAskingPOPsAllocatesNothing(t *testing.T) {
	now := time.Unix(1e9, 0)
	r := routerWithBackendAt("region:us", 20, now)
	if n := testing.AllocsPerRun(10, func() { r.Pick(Query{App: "db", IsTCP: true}, nil, now, 1) }); n != 0 {
		t.Errorf("a refused pick allocates %v times", n)
	}
}
