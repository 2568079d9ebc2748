package warnings

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestHostNameOfPrimary(t *testing.T) {
	for name, c := range map[string]struct {
		backend mesh.Backend
		warned  bool
	}{
		"name":             {mesh.Backend{Host: "db.example.com", Checks: mesh.ChecksPrimary}, true},
		"IP address":       {mesh.Backend{Checks: mesh.ChecksPrimary}, false},
		"replica":          {mesh.Backend{Host: "db.example.com", Checks: mesh.ChecksStrict}, false},
		"one POP resolves": {mesh.Backend{Host: "localhost", Checks: mesh.ChecksPrimary, At: "us"}, false},
		"deleted":          {mesh.Backend{Host: "db.example.com", Checks: mesh.ChecksPrimary, Deleted: true}, false},
	} {
		c.backend.ID, c.backend.App = "db-1", "db"
		snap := &mesh.Snapshot{Backends: []mesh.Backend{c.backend}, Services: []mesh.Service{{App: "db", Checks: c.backend.Checks}}}
		for _, texts := range [][]string{PolicyAdvice(snap, "db"), Advice(snap, "db-1", api.Patch{ID: new("db-1")}, nil)} {
			if text := strings.Join(texts, "\n"); strings.Contains(text, "host name") != c.warned {
				t.Errorf("%s: %q", name, text)
			}
		}
	}
}
