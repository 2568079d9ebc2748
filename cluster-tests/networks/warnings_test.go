//go:build slow

package networks

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSettingsThatMustAgree: both POPs name a setting that differs, but not one that only one of them uses.
func TestSettingsThatMustAgree(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	b.SetEnv(harness.FanoutLimit, "77")
	b.SetEnv("EDGEPROXY_DNS_ADDR", "127.0.0.1:0")
	b.SetEnv("EDGEPROXY_DNS_DOMAIN", "corp")
	m.Start(t)
	for _, p := range m.POPs {
		harness.WaitForWarning(t, p, true, "fanout_limit differs", a.Node, b.Node)
		harness.WaitForWarning(t, p, false, "dns_domain")
	}
}

// TestBackendsOfLostPOP: the backends behind a POP that leaves are named until they are removed.
func TestBackendsOfLostPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	a, b := m.POPs[0], m.POPs[1]
	b.MustRun(t, "backend", "add", "my db", "--app", "db", "--region", "us", "--addr", harness.StartBackend(t, "db", "us").Addr.String())
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "my db", "up")
	harness.WaitForWarning(t, a, false, "not in the mesh")
	const command = "edgeproxy backend remove 'my db'"
	if code, _, errs := b.Run(t, "pop", "leave"); code != 0 || !strings.Contains(errs, command) {
		t.Errorf("leave: exit code %d: %s", code, errs)
	}
	b.Wait(t, harness.WaitTimeout)
	harness.WaitForWarning(t, a, true, "not in the mesh", b.Node, command)
	if code, _, errs := a.Run(t, "pop", "forget", b.Node); code != 0 || !harness.ContainsAll(errs, []string{"keep them if", command}) {
		t.Errorf("forget: exit code %d: %s", code, errs)
	}
	harness.WaitForWarning(t, a, true, "not in the mesh", b.Node, command)
	a.MustRun(t, "backend", "remove", "my db")
	harness.WaitForWarning(t, a, false, "db")
}

// TestRemovedLog: a POP says that the write-ahead log was removed after it was killed.
func TestRemovedLog(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "eu"))
	p.WaitForCheckpoint(t)
	p.MustRun(t, "backend", "set", "eu-1", "--weight", "4")
	p.Kill(t)
	harness.RemoveAll(t, p.DB+"-wal")
	p.Start(t)
	harness.WaitForWarning(t, p, true, "write-ahead log was removed")
}
