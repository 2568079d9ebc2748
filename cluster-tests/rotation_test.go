package clustertests

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestKeyRotation: a mesh changes its key under writes while one POP is off. That
// POP comes back with the old key, which is removed then.
func TestKeyRotation(t *testing.T) {
	harness.SkipUnlessEnabled(t, "long") // a mesh under writes for half a minute
	t.Parallel()
	m := harness.NewMesh(t, harness.Rounds(3, 5))
	first, off := m.POPs[0], m.POPs[len(m.POPs)-1]
	on := m.POPs[:len(m.POPs)-1]
	m.WriteRows(t, "before")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	list, err := first.ClusterKeys()
	if err != nil || len(list) != 1 {
		t.Fatalf("keys at first: %+v, %v", list, err)
	}
	old := harness.SortedKeys(list)[0]

	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	writers := []*writer{{prefix: "sql", write: bySQL(on[0], harness.RefusingAddr(t))}, {prefix: "api", write: byAPI(on[1], harness.RefusingAddr(t))}}
	for _, w := range writers {
		all.Go(func() { w.run(ctx, func() {}) })
	}

	harness.StopAll(t, off)
	next := harness.NewKey()
	file := first.Dir + "/new.key"
	harness.Overwrite(t, file, []byte(next+"\n"))
	code, out, errs := first.Run(t, "keys", "add", "@"+file)
	id, _, _ := strings.Cut(out, " ")
	if code != 0 || id == "" {
		t.Fatalf("keys add: %d %q %q", code, out, errs)
	}
	harness.WaitForKeys(t, on, old, id)
	if err := on[1].RunCommand("keys", "use", id); err != nil {
		t.Fatal(err)
	}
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
	if err := first.RunCommand("keys", "remove", old); err != nil {
		t.Fatal(err)
	}
	harness.WaitForKeys(t, m.POPs, id)
	harness.WaitForMesh(t, m.POPs...)
	stop()
	all.Wait()
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	for _, w := range writers {
		if w.refused > 0 {
			t.Errorf("%s: %d of %d writes were refused, the last by: %v", w.prefix, w.refused, w.attempts, w.lastErr)
		}
		for _, p := range m.POPs {
			if lost := w.missingRows(t, p); len(lost) > 0 {
				t.Errorf("%s lacks %d rows of %s: %.200q", p.Node, len(lost), w.prefix, lost)
			}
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
	newcomer := m.Add(t)
	newcomer.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}
