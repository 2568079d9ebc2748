package warnings

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func viewOfSite(host string) *view {
	return &view{now: time.Now(), snap: &mesh.Snapshot{Services: []mesh.Service{{App: "shop", Mode: mesh.TLSTerminate, SNI: []string{host}}}}}
}

func TestOnlyACertificateInUseHasItsEndInTheWarning(t *testing.T) {
	for _, c := range []struct {
		host, ending, later string
		isUsed              bool
	}{
		{"a.x.test", "a.x.test", "b.x.test", true},
		{"a.x.test", "*.x.test", "b.x.test", true},
		{"a.x.test", "a.x.test", "*.x.test", true},
		{"*.x.test", "a.x.test", "b.x.test", true},
		{"a.x.test", "c.x.test", "b.x.test", false},
		{"a.x.test", "a.x.test", "a.x.test", false},
		{"a.x.test", "*.x.test", "a.x.test", false},
	} {
		v := viewOfSite(c.host)
		v.Certificates = []api.Certificate{
			{Names: []string{c.ending}, NotAfter: v.now.Add(time.Hour)}, {Names: []string{c.later}, NotAfter: v.now.AddDate(1, 0, 0)},
		}
		if got := certificateWarnings(v); len(got) != 1 || got[0].Expires.IsZero() == c.isUsed {
			t.Errorf("%+v: %#v", c, got)
		}
	}
}

type orderingPOP struct{ POP }

func (orderingPOP) Faults() []mesh.Fault {
	return []mesh.Fault{{App: "shop", Listen: ":443", Error: "no certificate", Kind: mesh.FaultOrderPending}}
}

func TestOnlyTheWaitForAFirstCertificateIsNoOutage(t *testing.T) {
	v := viewOfSite("a.test")
	v.Parts = &Parts{POP: orderingPOP{}}
	for chain, isFirst := range map[string]bool{"": true, "issued": false} {
		v.snap.Certs = meshtest.Certs([]mesh.Cert{{Names: []string{"a.test", "b.test"}, Chain: chain}}, nil)
		if w := popFaults(v)[0]; (w.Severity == risk) != isFirst {
			t.Errorf("with the chain %q: %#v", chain, w)
		}
	}
}
