package admin

import (
	"maps"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/backendstate"
	"github.com/edgeproxy/edgeproxy/internal/testaids/randomrows"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestStatesForSQLEqualThoseOfAPassOverAllBackends(t *testing.T) {
	router, now := route.NewRouter(route.NewAffinity(0, 0)), time.Now()
	a := New(Config{}, router, nil)
	for step := range randomrows.Steps(t, 500) {
		now = now.Add(time.Second)
		router.Update(step.Followed, now)
		id := randomrows.IDs[step.Random.IntN(len(randomrows.IDs))]
		router.Judge([]route.HealthStatus{{Backend: id, Down: step.Random.IntN(2) == 0}}, now)
		states, want := a.statesAt(now), map[string]backendstate.State{}
		for b := range step.Fresh.All() {
			if state := states.of(b); state.Name != backendstate.Up {
				want[b.ID] = state
			}
		}
		if got := (StateSource{&a}).BackendStates(now); !maps.Equal(got, want) {
			t.Fatalf("%v, want %v", got, want)
		}
	}
}
