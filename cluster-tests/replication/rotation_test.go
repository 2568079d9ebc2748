package replication

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestKeyRotation: a mesh changes its key under writes while one POP is off. That
// POP comes back with the old key, which is removed then.
func TestKeyRotation(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, harness.Rounds(3, 5), harness.NoHealthChecks)
	first, off := m.POPs[0], m.POPs[len(m.POPs)-1]
	on := m.POPs[:len(m.POPs)-1]
	m.WriteRows(t, "before")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	list, err := first.ClusterKeys()
	if err != nil || len(list) != 1 {
		t.Fatalf("keys at first: %+v, %v", list, err)
	}
	old := harness.SortedKeys(list)[0]

	writers := []*writer{{prefix: "sql", write: bySQL(on[0], harness.RefusingAddr(t))}, {prefix: "api", write: byAPI(on[1], harness.RefusingAddr(t))}}
	stop := startWriters(t, 40*time.Millisecond, writers...)

	harness.StopAll(t, off)
	next := harness.NewKey()
	file := first.Dir + "/new.key"
	harness.Overwrite(t, file, []byte(next+"\n"))
	id, _, _ := strings.Cut(first.MustRun(t, "keys", "add", "@"+file), " ")
	harness.WaitForKeys(t, on, old, id)
	on[1].MustRun(t, "keys", "use", id)
	harness.WaitForKeys(t, on, id, old)
	if code, _, errs := first.Run(t, "keys", "remove", id); code == 0 || !strings.Contains(errs, "refused") {
		t.Errorf("the key in use was removed: %d %q", code, errs)
	}
	if code, _, errs := first.Run(t, "keys", "remove", old); code == 0 || !strings.Contains(errs, off.Node) {
		t.Errorf("keys remove while %s is off: %d %q", off.Node, code, errs)
	}

	off.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForKeys(t, m.POPs, id, old)
	first.MustRun(t, "keys", "remove", old)
	harness.WaitForKeys(t, m.POPs, id)
	harness.WaitForMesh(t, m.POPs...)
	stop()
	checkNoLoss(t, m, writers...)
	for _, w := range writers {
		if len(w.refusals) > 0 {
			t.Errorf("%s: writes were refused, the first by: %v", w.prefix, w.refusals[0])
		}
	}
	for _, p := range m.POPs {
		for _, secret := range []string{m.Key, next} {
			if strings.Contains(p.Log.String(), secret) {
				t.Errorf("a key stands in the log of %s", p.Node)
			}
		}
	}

	// The settings of the POP still have the old key, but its keyring has precedence.
	harness.StopAll(t, off)
	off.Start(t)
	off.ExpectLog(t, `"level":"warn"`, "was removed by a rotation")
	harness.WaitForMesh(t, m.POPs...)
	// A new POP can join with the new key, and not with the old one.
	s := harness.NewPOP(t, "EDGEPROXY_JOIN="+m.SeedAddr(), "EDGEPROXY_CLUSTER_KEY="+m.Key)
	s.Seed(t, harness.BackendRow("theirs", "sa", harness.RefusingAddr(t)))
	s.Start(t)
	s.ExpectLog(t, "waiting to join")
	if err := s.CheckAlone(); err != nil {
		t.Errorf("with the key that was removed: %v", err)
	}
	m.Key = next
	m.Add(t).Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}
