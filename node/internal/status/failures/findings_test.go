package failures

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

func TestBackendThatIsDownFailsNoClients(t *testing.T) {
	router, now := newRouter(), time.Now()
	snap := mesh.NewSnapshot(mesh.POP{Node: "us", Region: "us"}, mesh.Rows{Backends: [][]any{
		{"a", "web", "us", "192.0.2.1", int64(80), nil, nil, nil, nil, nil},
		{"b", "web", "us", "192.0.2.2", int64(80), nil, nil, nil, nil, nil},
	}}, nil)
	router.Update(snap, now)
	server := proxy.New(proxy.Config{}, router, nil, zerolog.Nop())
	f, counter := finder{Monitor: New("us", server, router, zerolog.Nop())}, server.Clients().Of("web")
	find := func() []BackendFailure { return f.find(&history{totals: server.Clients().Take()}, snap, now).Backends }
	for range 10 {
		counter.AddAt(outcome.Served, outcome.Wait{Backend: router.Slots.Get("b").Streak()})
		counter.AddAt(outcome.ServerError, outcome.Wait{Backend: router.Slots.Get("a").Streak()})
		find()
	}
	before := find()
	router.Judge([]route.HealthStatus{{Backend: "a", Down: true}}, now)
	if after := find(); len(before) != 1 || len(after) != 0 {
		t.Errorf("failing while it is up: %v, and while it is down: %v", before, after)
	}
}
