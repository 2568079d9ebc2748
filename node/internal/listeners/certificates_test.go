package listeners

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestFaultEndsWithTheOrder(t *testing.T) {
	service, now := mesh.Service{App: "web", SNI: []string{"*", "example.com"}}, time.Now()
	snapshot := func(row mesh.Cert) *mesh.Snapshot {
		row.Names = service.SNI[1:]
		return &mesh.Snapshot{Services: []mesh.Service{service}, Certs: meshtest.Certs([]mesh.Cert{row}, nil)}
	}
	running, failed, issued := mesh.Cert{}, mesh.Cert{Problem: "refused", Ended: now}, mesh.Cert{Chain: "PEM", Ended: now}
	for name, test := range map[string]struct {
		before, after mesh.Cert
		outdated      bool
	}{
		"issued":                 {running, issued, true},
		"issued after a failure": {failed, issued, true},
		"failed":                 {running, failed, false},
		"a name was left out":    {running, mesh.Cert{Chain: "PEM", Problem: "refused", Ended: now}, false},
		"the POP lacks the key":  {running, mesh.Cert{Chain: "PEM", Ended: now.Add(-faultLag)}, false},
	} {
		fault := mesh.Fault{App: "web", Listen: ":443"}
		fault.Kind, fault.Error = orderState(snapshot(test.before), service, service.SNI)
		if got := IsOutdated(fault, snapshot(test.after), now); got != test.outdated {
			t.Errorf("%s: outdated is %t", name, got)
		}
	}
	if IsOutdated(mesh.NewFault("web", ":443", "the address is in use"), snapshot(issued), now) {
		t.Error("a certificate ends another kind of fault")
	}
}
