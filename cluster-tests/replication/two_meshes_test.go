package replication

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDataOfAnotherMesh: a POP that gets the key and the seed of another mesh exchanges no rows with it, until
// the operator deletes its stored keys.
func TestDataOfAnotherMesh(t *testing.T) {
	needs.Declare(t, needs.Time)
	ours := harness.NewMesh(t, 1)
	host := ours.POPs[0]
	host.SQL(t, harness.InsertSQL(harness.BackendRow("ours", "sa", harness.RefusingAddr(t))))
	moved := ours.Add(t, "EDGEPROXY_CLUSTER_KEY="+harness.NewKey(), "EDGEPROXY_JOIN=", "EDGEPROXY_NODE_ID=a-moved")
	moved.Seed(t, harness.BackendRow("theirs", "sa", harness.RefusingAddr(t)))
	moved.Start(t)
	moved.Stop(t)

	moved.SetEnv("EDGEPROXY_CLUSTER_KEY", ours.Key)
	moved.SetEnv("EDGEPROXY_JOIN", ours.SeedAddr())
	moved.Launch(t)
	host.ExpectLog(t, "a-moved", "belongs to another mesh")
	moved.WaitFor(t, moved.FindAddresses)
	if _, out, _ := moved.Run(t, "status"); !harness.ContainsAll(out, []string{"unknown to the data directory", "routing.db.keys"}) {
		t.Errorf("status: %s", out)
	}
	if out := host.MustRun(t, "pop", "list"); strings.Contains(out, "a-moved") {
		t.Errorf("pop list: %s", out)
	}
	harness.WaitForResult(t, "SELECT id FROM backends", "ours", host)
	harness.WaitForResult(t, "SELECT id FROM backends", "theirs", moved)

	moved.Stop(t)
	harness.RemoveAll(t, moved.DB+".keys")
	moved.Launch(t)
	harness.WaitForResult(t, "SELECT count(*) FROM backends", "2", host, moved)
}

// TestNewKeyInSettings: a mesh stays one if a POP gets the new key by its settings, after it has missed a
// rotation or together with all other POPs.
func TestNewKeyInSettings(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	first, second := m.POPs[0], m.POPs[1]
	old, _, _ := strings.Cut(strings.Split(first.MustRun(t, "keys", "list"), "\n")[1], " ")
	second.Stop(t)
	next := harness.NewKey()
	id, _, _ := strings.Cut(first.MustRun(t, "keys", "add", next), " ")
	first.MustRun(t, "keys", "use", id, "--force")
	first.MustRun(t, "keys", "remove", old, "--force")
	second.SetEnv("EDGEPROXY_CLUSTER_KEY", next)
	second.Start(t)
	harness.WaitForKeys(t, m.POPs, id)
	harness.CheckReplication(t, "missed", m.POPs...)

	m.Key = harness.NewKey()
	for _, p := range m.POPs {
		p.Stop(t)
		p.SetEnv("EDGEPROXY_CLUSTER_KEY", m.Key)
		p.Start(t)
	}
	m.Add(t).Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "together", m.POPs...)
	for _, p := range m.POPs {
		if keys, err := p.ClusterKeys(); err != nil || len(keys) != 1 || keys[id].ID != "" {
			t.Errorf("%s accepts %+v, %v", p.Node, keys, err)
		}
	}
}

// TestForgetSeveral: with two POPs left, one command forgets all named POPs or none.
func TestForgetSeveral(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 4)
	left, a, b := m.POPs[:2], m.POPs[2], m.POPs[3]
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "4", left...)
	a.Kill(t)
	b.Kill(t)
	waitForMember(t, a.Node, "failed", left...) // a POP keeps a forgotten member that it still sees alive
	waitForMember(t, b.Node, "failed", left...)
	for _, wrong := range []string{"typo", left[1].Node, left[0].Node} {
		if code, _, errs := left[0].Run(t, "pop", "forget", a.Node, wrong); code == 0 || !strings.Contains(errs, wrong) {
			t.Errorf("with %s: exit %d: %s", wrong, code, errs)
		}
		if err := left[0].CheckMember(a.Node, "failed"); err != nil {
			t.Errorf("after the command with %s: %v", wrong, err)
		}
	}
	left[0].MustRun(t, "pop", "forget", a.Node, b.Node)
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "2", left...)
	waitForMember(t, a.Node, "", left...)
	waitForMember(t, b.Node, "", left...)
}

// TestForgetRightAfterACrash: also the POP that did not get the command forgets a POP that it still takes for alive.
func TestForgetRightAfterACrash(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 5)
	left, dead := m.POPs[:4], m.POPs[4]
	harness.WaitForResult(t, "SELECT count(*) FROM pop_keys", "5", left...)
	dead.Kill(t)
	left[0].WaitFor(t, func() error { return left[0].RunCommand("pop", "forget", dead.Node) })
	waitForMember(t, dead.Node, "", left...)
	for _, p := range left {
		harness.WaitForWarning(t, p, false, "does not answer")
	}
}
