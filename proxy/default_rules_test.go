package proxy

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

func TestWaitingClientMustPassTheRulesOfANewApp(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			r := start(t, impl.make, setup{})
			blog := mesh.Backend{ID: "blog-1", App: "blog", Healthy: true, Weight: 1, Registration: &mesh.Registration{Failing: mesh.Asleep}}
			r.router.Update(&mesh.Snapshot{Backends: mesh.NewBackends(blog)}, time.Now())
			defer dial(t, r.addr).Close()
			eventually(t, "the client waits", func() bool { return r.router.Waiters().OwnClients() == 1 })

			rules := access.New([]mesh.ClientRule{{ID: "all", App: "shop"}}, time.Now())
			r.relayUnderTest.(counting).SetAccess(rules.WithDefaultApps([]string{"blog", "shop"}))
			r.expectEnd(t, 1, endNoBackend)
			if waiting := r.router.Waiters().OwnClients(); waiting != 0 {
				t.Errorf("%d clients still count as waiting", waiting)
			}
		})
	}
}
