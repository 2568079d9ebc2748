package connections_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/connections"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// noChecks panics if a backend is checked.
type noChecks struct{ connections.Health }

// TestLeftOutBackendAtPOP: --wait sees that such a backend is drained, with its connections, and never that it is up.
func TestLeftOutBackendAtPOP(t *testing.T) {
	snap := &mesh.Snapshot{Backends: mesh.NewBackends([]mesh.Backend{{ID: "drained", Healthy: true, Draining: true}, {ID: "enabled", Healthy: true}}...)}
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(snap, time.Now())
	router.Slots.Inherit("drained", 2)
	router.Update(snap.Without(snap.Backends, func(*mesh.Backend) *mesh.FieldError { return &mesh.FieldError{Message: "no address"} }), time.Now())
	c := connections.New("us", nil, router, noChecks{}, questions.New(nil), nil, nil, nil, zerolog.Nop())
	for id, want := range map[string]api.BackendAtPOP{
		"drained": {POP: "us", State: "draining", Connections: 2},
		"enabled": {POP: "us", State: "left out"},
		"other":   {POP: "us", State: "missing"},
	} {
		list, err := c.List(t.Context(), api.ConnectionQuery{Backend: id, ByPOP: true, Check: true})
		if err != nil || list.POPs[0] != want {
			t.Errorf("%s: %+v, %v; want %+v", id, list.POPs, err, want)
		}
	}
}
