package admin

import (
	"maps"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestStatesForSQLEqualThoseOfAPassOverAllBackends(t *testing.T) {
	router, now := route.NewRouter(affinity.NewAddresses(0, 0)), time.Now()
	a := New(Config{}, router, nil)
	for step := range meshtest.RandomSteps(t, 500) {
		now = now.Add(time.Second)
		router.Update(step.Followed, now)
		id := meshtest.IDs[step.Random.IntN(len(meshtest.IDs))]
		router.Judge([]route.HealthStatus{{Backend: id, Down: step.Random.IntN(2) == 0}}, now)
		states, want := a.statesAt(now), map[string]mesh.BackendState{}
		for b := range step.Fresh.All() {
			if state := states.of(b); state.Name != mesh.BackendUp {
				want[b.ID] = state
			}
		}
		if got := (StateSource{Router: router}).BackendStates(now); !maps.Equal(got, want) {
			t.Fatalf("%v, want %v", got, want)
		}
	}
}
