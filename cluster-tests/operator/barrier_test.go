package operator

import (
	"fmt"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// The other tests rely on this: after a helper's write, all running POPs route by it.
func TestHelpersWaitForAllRouters(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	p, addr := m.POPs[0], harness.RefusingAddr(t)
	expect := func(id string, pops []*harness.POP) {
		t.Helper()
		for _, q := range pops {
			if _, found := q.Backends(t)[id]; !found {
				t.Errorf("%s lacks the backend %s", q.Node, id)
			}
		}
	}
	write := func(prefix string, running []*harness.POP) {
		p.SQL(t, harness.InsertSQL(harness.BackendRow(prefix+"-sql", "sa", addr)))
		expect(prefix+"-sql", running)
		harness.MustRunAt(t, p, "backend add %s-command --region sa --addr %s", prefix, addr)
		expect(prefix+"-command", running)
		if err := p.Change("POST", "backends", fmt.Sprintf(`{"id":"%s-api","region":"sa","addr":"%s"}`, prefix, addr)); err != nil {
			t.Fatal(err)
		}
		expect(prefix+"-api", running)
	}
	write("all", m.POPs)
	m.POPs[2].Kill(t)
	write("two", m.POPs[:2])
}
