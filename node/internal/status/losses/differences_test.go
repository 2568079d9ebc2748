package losses

import (
	"maps"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestServingBackendsAreCountedAsByANewMonitor(t *testing.T) {
	router, now := route.NewRouter(affinity.NewAddresses(0, 0)), time.Now()
	followed := New(router, nil, nil)
	for step := range meshtest.RandomSteps(t, 500) {
		now = now.Add(time.Second)
		router.Update(step.Followed, now)
		id := meshtest.IDs[step.Random.IntN(len(meshtest.IDs))]
		router.Judge([]route.HealthStatus{{Backend: id, Down: step.Random.IntN(2) == 0}}, now)
		fresh := New(router, nil, nil)
		followed.track(step.Followed, now)
		fresh.track(step.Fresh, now)
		if !maps.Equal(followed.serving, fresh.serving) {
			t.Fatalf("%v, want %v", followed.serving, fresh.serving)
		}
	}
}
