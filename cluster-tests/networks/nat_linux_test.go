//go:build slow

package networks

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startNATMesh starts two public POPs, and two that no POP can dial and that get no UDP. The first of these has
// the app. startNATMesh returns when all POPs serve it.
func startNATMesh(t *testing.T) (public, behindNAT []*harness.POP) {
	m, net := harness.PlanNetMesh(t, 4)
	for _, i := range []int{2, 3} {
		net.Nft(t, i, "table inet nat {\n chain in {\n type filter hook input priority 0\n iif eth0 udp dport 7946 drop\n"+
			" iif eth0 ip saddr != "+net.HostAddr()+" ct state new drop\n }\n}\n")
	}
	m.Start(t)
	app := harness.StartBackendOn(t, "app", "us", net.HostAddr())
	m.POPs[2].MustRun(t, "backend", "add", "app", "--region", "us", "--addr", app.String(), "--pop", m.POPs[2].Node)
	waitUntilAllServe(t, m.POPs...)
	return m.POPs[:2], m.POPs[2:]
}

// waitUntilAllServe waits until the POPs serve the app and have no warning.
func waitUntilAllServe(t *testing.T, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		p.WaitFor(t, func() error {
			if _, out, _ := p.Run(t, "status"); !strings.HasPrefix(out, "All is well") {
				return fmt.Errorf("status: %s", out)
			}
			return p.CheckBackend("", "app")
		})
	}
}

func TestPOPsBehindNAT(t *testing.T) {
	needs.Declare(t, needs.Root)
	public, behindNAT := startNATMesh(t)
	if out := public[0].MustRun(t, "probe"); strings.Count(out, " NAT ") != 3 { // two rows, and the explanation
		t.Errorf("probe does not mark the two POPs behind NAT:\n%s", out)
	}
	// The membership's packets reach them, so they learn of a change as fast as other POPs.
	public[0].MustRun(t, "keys", "add", harness.NewKey())
	behindNAT[1].WaitFor(t, func() error {
		keys, err := behindNAT[1].ClusterKeys()
		for id, key := range keys {
			if len(keys) != 2 || len(key.Members) != 4 {
				return fmt.Errorf("key %s of %d is accepted by %v", id, len(keys), key.Members)
			}
		}
		return err
	})
	for _, p := range slices.Concat(public, behindNAT) {
		p.Stop(t)
		p.Start(t)
		waitUntilAllServe(t, slices.Concat(public, behindNAT)...)
	}
}

// TestExpelKeepsPOPsBehindNAT expels the POP that connects the two behind NAT. The first try must succeed.
func TestExpelKeepsPOPsBehindNAT(t *testing.T) {
	needs.Declare(t, needs.Root)
	for name, at := range map[string]int{"at a public POP": 0, "behind NAT": 2} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			public, behindNAT := startNATMesh(t)
			if strings.Contains(behindNAT[1].MustRun(t, "pop", "list"), "via "+public[0].Node) {
				slices.Reverse(public)
			}
			staying, thief := append(public[:1:1], behindNAT...), public[1]
			code, _, errs := behindNAT[0].Run(t, "pop", "expel", public[0].Node, public[1].Node, "--yes")
			if code == 0 || !harness.ContainsAll(errs, []string{behindNAT[1].Node, "nothing was changed"}) {
				t.Fatalf("without any public POP: exit code %d, %s", code, errs)
			}
			staying[at].MustRun(t, "pop", "expel", thief.Node, "--yes")
			key := staying[at].MustRun(t, "keys", "show")
			for _, p := range staying {
				if keys, err := p.ClusterKeys(); err != nil || len(keys) != 1 || p.MustRun(t, "keys", "show") != key {
					t.Errorf("%s accepts %+v, %v; want only the new key", p.Node, keys, err)
				}
			}
			if thief.MustRun(t, "keys", "show") == key {
				t.Error("the expelled POP has the new key")
			}
			waitUntilAllServe(t, staying...)
		})
	}
}
