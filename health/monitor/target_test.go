package monitor_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestTargetOfARouteIsCheckedWithTheHostOfItsSite(t *testing.T) {
	snap := &mesh.Snapshot{Sites: map[string][]string{"api": {"web"}},
		Services: []mesh.Service{{App: "web", HTTP: mesh.HTTP1, Mode: mesh.TLSTerminate, SNI: []string{"example.com"}}}}
	if got := monitor.Target(snap, &mesh.Backend{App: "api"}, mesh.Check{Kind: mesh.CheckHTTP}); got.Check.Host != "example.com" || !got.HTTPS {
		t.Errorf("%+v", got)
	}
}
