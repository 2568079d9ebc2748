package listeners

import (
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"pgregory.net/rapid"
)

func TestConflictsEndAsWaysSays(t *testing.T) {
	addrs, hosts := []string{":443", "192.0.2.1:443", "[2001:db8::1]:443", ":8443"}, []string{"a.test", "b.test"}
	rapid.Check(t, func(t *rapid.T) {
		var all []mesh.Service
		for _, app := range []string{"a", "b", "c", "d"} {
			s := mesh.Service{App: app, Mode: mesh.TCP, Listen: rapid.SliceOfDistinct(rapid.SampledFrom(addrs), rapid.ID).Draw(t, "listen")}
			if s.SNI = rapid.SliceOfDistinct(rapid.SampledFrom(hosts), rapid.ID).Draw(t, "hosts"); len(s.SNI) > 0 {
				s.Mode = mesh.TLSTerminate
			}
			all = append(all, s)
		}
		plan, _ := planListeners(all, nil)
		for _, addr := range addrs {
			var planned, found string
			if i := slices.IndexFunc(plan, func(p plannedListener) bool { return p.addr == addr }); i >= 0 {
				if planned = plan[i].names["a.test"]; !plan[i].services[0].Mode.TLS() {
					planned = plan[i].services[0].App
				}
			}
			if s := dispatch.NewListeners(all).Find(addr, "a.test").Service; s != nil {
				found = s.App
			}
			if found != planned {
				t.Fatalf("at %s ways finds %q, but the POP serves %q", addr, found, planned)
			}
		}
	})
}
