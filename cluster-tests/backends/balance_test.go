package backends

import (
	"fmt"
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWeights: open connections are distributed in proportion to weight and soft limit.
func TestWeights(t *testing.T) {
	needs.Declare(t)
	a, b, c := harness.StartBackend(t, "a", "sa"), harness.StartBackend(t, "b", "sa"), harness.StartBackend(t, "c", "sa")
	for _, tc := range []struct {
		name    string
		weights [3]int
		soft    [3]int
		want    [3]float64 // of 400
	}{
		{"weights", [3]int{2, 1, 1}, [3]int{100, 100, 100}, [3]float64{200, 100, 100}},
		{"weights, far above the soft limits", [3]int{2, 1, 1}, [3]int{5, 5, 5}, [3]float64{200, 100, 100}},
		{"soft limits", [3]int{1, 1, 1}, [3]int{20, 10, 10}, [3]float64{200, 100, 100}},
		{"both", [3]int{3, 1, 2}, [3]int{10, 20, 25}, [3]float64{120, 80, 200}},
		{"zeros count as one", [3]int{2, 0, 1}, [3]int{1, 1, 0}, [3]float64{200, 100, 100}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			needs.Declare(t)
			rows := []harness.Row{a.Row(), b.Row(), c.Row()}
			for i := range rows {
				rows[i].Weight, rows[i].Soft = tc.weights[i], tc.soft[i]
			}
			p := harness.StartPOP(t, rows, harness.NoAffinity)
			open, refused := p.HoldConnections(t, 400)
			got := harness.CountByBackend(open)
			for i, id := range []string{"a", "b", "c"} {
				if !harness.WithinTolerance(got[id], tc.want[i], 0.1) {
					t.Errorf("%s got %d of %d connections, want %g (%d refused)", id, got[id], len(open), tc.want[i], refused)
				}
			}
		})
	}
}

// TestHardLimitIsExact: of many clients that connect at once, two backends get
// exactly as many as their hard limits allow. The others are refused, or get a
// backend of the next region.
func TestHardLimitIsExact(t *testing.T) {
	needs.Declare(t)
	a, b, far := harness.StartBackend(t, "a", "sa"), harness.StartBackend(t, "b", "sa"), harness.StartBackend(t, "far", "eu")
	ra, rb := a.Row(), b.Row()
	ra.Hard, rb.Hard = 40, 30
	p := harness.StartPOP(t, []harness.Row{ra, rb}, harness.NoAffinity, harness.NoHealthChecks) // a check is a connection to a backend, too

	open, refused := p.HoldConnections(t, 200)
	if got := harness.CountByBackend(open); got["a"] != 40 || got["b"] != 30 || refused != 130 {
		t.Errorf("of 200 at once %v got through and %d were refused, want 40, 30 and 130", got, refused)
	}
	if a.Accepted() != 40 || b.Accepted() != 30 {
		t.Errorf("the backends saw %d and %d connections, want 40 and 30", a.Accepted(), b.Accepted())
	}
	for id, limit := range map[string]int64{"a": 40, "b": 30} {
		if got := p.Backends(t)[id]; got.Connections != limit || got.State != "full" {
			t.Errorf("%s is %+v, want full with %d", id, got, limit)
		}
	}
	if e := p.Explain(t, "200.160.2.3"); e.Chosen != "" || e.Reason != "no_backend" || e.Candidates[0].Excluded != "full" {
		t.Errorf("explain says %+v, want no backend", e)
	}
	p.ExpectLog(t, `"level":"warn"`, "no backend")

	// When one connection ends, one more is accepted.
	open[slices.IndexFunc(open, func(v *harness.ClientConn) bool { return v.Backend == "a" })].Close()
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckConnections("a", 39) })
	again, refused := p.HoldConnections(t, 20)
	if got := harness.CountByBackend(again); got["a"] != 1 || len(again) != 1 || refused != 19 {
		t.Errorf("after one left %v got through and %d were refused, want a and 19", got, refused)
	}

	// A backend in another region gets the clients above the limits.
	p.SQL(t, harness.InsertSQL(far.Row()))
	p.WaitFor(t, func() error { return p.CheckState("far", "up") })
	more, refused := p.HoldConnections(t, 25)
	if got := harness.CountByBackend(more); got["far"] != 25 || refused != 0 {
		t.Errorf("with another region %v got through and %d were refused", got, refused)
	}
	for _, v := range append(again, more...) {
		v.CheckAlive(t)
	}
}

// TestLimitRaisedAndLowered: a new limit applies to new connections and closes none.
func TestLimitRaisedAndLowered(t *testing.T) {
	needs.Declare(t, needs.Time)
	a := harness.StartBackend(t, "a", "sa").Row()
	a.Hard = 2
	p := harness.StartPOP(t, []harness.Row{a}, harness.NoAffinity)
	open, _ := p.HoldConnections(t, 10)
	for _, step := range []struct{ limit, more int }{{1, 0}, {5, 3}, {0, 10}} {
		p.SQL(t, fmt.Sprintf("UPDATE backends SET hard_limit=%d", step.limit))
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if got := p.Backends(t)["a"].HardLimit; got != int64(step.limit) {
				return fmt.Errorf("hard limit %d", got)
			}
			return nil
		})
		next, _ := p.HoldConnections(t, 10)
		if len(next) != step.more {
			t.Errorf("hard limit %d with %d open: %d more got through, want %d", step.limit, len(open), len(next), step.more)
		}
		open = append(open, next...)
	}
	for _, v := range open {
		v.CheckAlive(t)
	}
}
