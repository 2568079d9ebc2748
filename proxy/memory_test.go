package proxy

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
)

func TestMemoryPlanRefusesConnectionsAndThenRequests(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("a"))}}, site("web"))
		first, plan := r.browser(t, proto), memtune.NoLimit
		plan.Connections = 1
		r.server.LimitMemory(plan)
		first.get(t, "/").expect(t, 200, "a")
		r.browser(t, proto).get(t, "/").expect(t, 0, "")
		if _, at := r.server.Memory(); at.IsZero() {
			t.Error("the refusal is not recorded")
		}
		plan.Connections, plan.Requests = 10, 0
		r.server.LimitMemory(plan)
		first.get(t, "/").expect(t, 503, "out of memory")
		r.server.LimitMemory(memtune.NoLimit)
		r.browser(t, proto).get(t, "/").expect(t, 200, "a")
	})
}
