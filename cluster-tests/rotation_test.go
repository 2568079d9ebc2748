package clustertests

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

// clusterKeys returns the cluster keys that a POP accepts, by id.
func (p *pop) clusterKeys() (map[string]api.ClusterKey, error) {
	out, err := p.command("keys", "list", "--json").Output()
	if err != nil {
		return nil, fmt.Errorf("keys list: %w", err)
	}
	var list []api.ClusterKey
	if err := json.Unmarshal(out, &list); err != nil {
		return nil, fmt.Errorf("keys list: %s: %w", out, err)
	}
	byID := map[string]api.ClusterKey{}
	for _, k := range list {
		byID[k.ID] = k
	}
	return byID, nil
}

// waitForKeys waits until all these POPs accept exactly these keys and use the first
// one, and each knows that the others accept them.
func waitForKeys(t testing.TB, pops []*pop, ids ...string) {
	t.Helper()
	var names []string
	for _, p := range pops {
		names = append(names, p.Node)
	}
	slices.Sort(names)
	eventually(t, waitTimeout, func() error {
		for _, p := range pops {
			keys, err := p.clusterKeys()
			if err != nil {
				return err
			}
			if want := slices.Sorted(slices.Values(ids)); !slices.Equal(sortedKeys(keys), want) || !keys[ids[0]].Primary {
				return fmt.Errorf("%s has keys %+v, want %q", p.Node, keys, ids)
			}
			for id, k := range keys {
				if slices.Sort(k.Members); !slices.Equal(k.Members, names) {
					return fmt.Errorf("%s says that %s is accepted by %q, want %q", p.Node, id, k.Members, names)
				}
			}
		}
		return nil
	})
}

// TestKeyRotation: a mesh changes its key under writes while one POP is off. That
// POP comes back with the old key, which is removed then.
func TestKeyRotation(t *testing.T) {
	skipUnlessEnabled(t, "long") // a mesh under writes for half a minute
	t.Parallel()
	m := newMesh(t, rounds(3, 5))
	first, off := m.pops[0], m.pops[len(m.pops)-1]
	on := m.pops[:len(m.pops)-1]
	m.writeRows(t, "before")
	waitForEqualRows(t, convergeTimeout, m.pops...)
	list, err := first.clusterKeys()
	if err != nil || len(list) != 1 {
		t.Fatalf("keys at first: %+v, %v", list, err)
	}
	old := sortedKeys(list)[0]

	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	writers := []*writer{{prefix: "sql", write: bySQL(on[0], refusingAddr(t))}, {prefix: "api", write: byAPI(on[1], refusingAddr(t))}}
	for _, w := range writers {
		all.Go(func() { w.run(ctx, func() {}) })
	}

	stopAll(t, off)
	next := newKey()
	file := first.dir + "/new.key"
	overwrite(t, file, []byte(next+"\n"))
	code, out, errs := first.run(t, "keys", "add", "@"+file)
	id, _, _ := strings.Cut(out, " ")
	if code != 0 || id == "" {
		t.Fatalf("keys add: %d %q %q", code, out, errs)
	}
	waitForKeys(t, on, old, id)
	if err := on[1].runCommand("keys", "use", id); err != nil {
		t.Fatal(err)
	}
	waitForKeys(t, on, id, old)
	if code, _, errs := first.run(t, "keys", "remove", id); code == 0 || !strings.Contains(errs, "refused") {
		t.Errorf("the key in use was removed: %d %q", code, errs)
	}
	if code, _, errs := first.run(t, "keys", "remove", old); code == 0 || !strings.Contains(errs, off.Node) {
		t.Errorf("keys remove while %s is off: %d %q", off.Node, code, errs)
	}

	off.start(t)
	waitForMesh(t, m.pops...)
	waitForKeys(t, m.pops, id, old)
	if err := first.runCommand("keys", "remove", old); err != nil {
		t.Fatal(err)
	}
	waitForKeys(t, m.pops, id)
	waitForMesh(t, m.pops...)
	stop()
	all.Wait()
	waitForEqualRows(t, convergeTimeout, m.pops...)
	for _, w := range writers {
		if w.refused > 0 {
			t.Errorf("%s: %d of %d writes were refused, the last by: %v", w.prefix, w.refused, w.attempts, w.lastErr)
		}
		for _, p := range m.pops {
			if lost := w.missingRows(t, p); len(lost) > 0 {
				t.Errorf("%s lacks %d rows of %s: %.200q", p.Node, len(lost), w.prefix, lost)
			}
		}
	}
	for _, p := range m.pops {
		for _, secret := range []string{m.key, next} {
			if strings.Contains(p.log.String(), secret) {
				t.Errorf("a key stands in the log of %s", p.Node)
			}
		}
	}

	// The settings of the POP still have the old key, but its keyring has precedence.
	stopAll(t, off)
	off.start(t)
	off.expectLog(t, `"level":"warn"`, "was removed by a rotation")
	waitForMesh(t, m.pops...)
	// A new POP can join with the new key, and not with the old one.
	s := newPOP(t, "EDGEPROXY_JOIN="+m.seedAddr(), "EDGEPROXY_CLUSTER_KEY="+m.key)
	s.seed(t, backendRow("theirs", "sa", refusingAddr(t)))
	s.start(t)
	s.expectLog(t, "waiting to join")
	if err := s.checkAlone(); err != nil {
		t.Errorf("with the key that was removed: %v", err)
	}
	m.key = next
	newcomer := m.add(t)
	newcomer.start(t)
	waitForMesh(t, m.pops...)
	waitForEqualRows(t, convergeTimeout, m.pops...)
}
