package links

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// linkSnapshot is what the POP us-1 knows.
func linkSnapshot() *mesh.Snapshot {
	row := func(id string, healthy, deleted int64) []any {
		return []any{id, "web", "us", "127.0.0.1", int64(3000), healthy, nil, nil, nil, deleted}
	}
	return mesh.NewSnapshot(mesh.POP{Node: "us-1", Region: "us"}, mesh.Rows{
		Backends: [][]any{row("ours", 1, 0), row("theirs", 1, 0), row("nobody's", 1, 0), row("disabled", 0, 0), row("deleted", 1, 1)},
		Services: [][]any{{"web", nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, int64(7000), nil, nil}},
		Pops:     [][]any{{"ours", "us-1"}, {"theirs", "eu-1"}, {"disabled", "us-1"}, {"deleted", "us-1"}, {"without a row", "us-1"}},
	}, nil)
}

// TestOwnBackend: other POPs reach only what the table says that they reach through this one.
func TestOwnBackend(t *testing.T) {
	snap := linkSnapshot()
	if addr, timeout, err := ownBackend(snap, "ours", time.Second); err != nil || addr.Addr.String() != "127.0.0.1:3000" || timeout != 7*time.Second {
		t.Errorf("ours: %v within %s, %v; want the timeout of the service", addr, timeout, err)
	}
	for _, id := range []string{"theirs", "nobody's", "disabled", "deleted", "without a row", "", "127.0.0.1:22"} {
		if addr, _, err := ownBackend(snap, id, time.Second); err == nil {
			t.Errorf("%q leads to %v", id, addr)
		}
	}
}
