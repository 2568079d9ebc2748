package harness

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
)

// RotateKey replaces the cluster key, by commands on one POP.
func (m *Mesh) RotateKey(t testing.TB, p *POP) {
	t.Helper()
	old, err := p.ClusterKeys()
	if err != nil {
		t.Fatal(err)
	}
	before := SortedKeys(old)[0]
	m.Key = NewKey()
	id, _, _ := strings.Cut(p.MustRun(t, "keys", "add", m.Key), " ")
	WaitForKeys(t, m.POPs, before, id)
	p.MustRun(t, "keys", "use", id)
	WaitForKeys(t, m.POPs, id, before)
	p.MustRun(t, "keys", "remove", before)
	WaitForKeys(t, m.POPs, id)
}

// ClusterKeys returns the cluster keys that a POP accepts, by id.
func (p *POP) ClusterKeys() (map[string]api.ClusterKey, error) {
	out, err := p.Command("keys", "list", "--json").Output()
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

// WaitForKeys waits until all these POPs accept exactly these keys and use the first
// one, and each knows that the others accept them.
func WaitForKeys(t testing.TB, pops []*POP, ids ...string) {
	t.Helper()
	var names []string
	for _, p := range pops {
		names = append(names, p.Node)
	}
	slices.Sort(names)
	Eventually(t, WaitTimeout, func() error {
		for _, p := range pops {
			keys, err := p.ClusterKeys()
			if err != nil {
				return err
			}
			if want := slices.Sorted(slices.Values(ids)); !slices.Equal(SortedKeys(keys), want) || !keys[ids[0]].Primary {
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
