package listeners

import (
	"context"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

type noHTTP struct{ proxy.Handler }

func (noHTTP) SetListening(bool) {}

func TestFrozenListenersFollowOnlyUnchangedServices(t *testing.T) {
	affinity := affinity.NewAddresses(0, 0)
	router := route.NewRouter(affinity)
	empty := mesh.NewSnapshot(mesh.POP{}, mesh.Rows{}, nil)
	publish := func(services []mesh.Service) {
		snap := *empty
		snap.Services = services
		router.Update(&snap, time.Now())
	}
	l := New(Config{HTTP: noHTTP{}, OnResize: func(int) {}}, proxy.New(proxy.Config{}, router, nil, zerolog.Nop()), router, affinity, zerolog.Nop())
	serveCtx, drain := context.WithCancel(t.Context())
	defer drain()
	services := []mesh.Service{{App: "db", Mode: mesh.TCP}}
	publish(services)
	l.Start(serveCtx, nil, nil)
	for _, step := range []struct {
		name    string
		do      func()
		follows bool
	}{
		{"frozen", func() { _, _ = l.Freeze(); publish(services) }, true}, // it has no socket that could fail
		{"other services", func() { publish([]mesh.Service{{App: "web", Mode: mesh.TCP}}) }, false},
		{"the upgrade has failed", l.Unfreeze, true},
		{"draining after an upgrade", func() { _, _ = l.Freeze(); drain(); publish(services) }, true},
	} {
		if step.do(); l.Follow() != step.follows {
			t.Errorf("%s: Follow returns %t", step.name, !step.follows)
		}
	}
}
