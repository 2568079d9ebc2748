package meshfile_test

import (
	"runtime"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/meshfile"
)

// TestNonsenseIsRefusedCheaply counts all allocations, of which the peak is a part.
func TestNonsenseIsRefusedCheaply(t *testing.T) {
	needs.Slow(t)
	for _, parts := range [][3]string{
		{"[", "1,", "1]"}, {"", "- a\n", ""}, {"services:\n", " a: b\n", ""}, {"dns_records:\n", "- value: 1\n", ""},
		{"[", `{"value":1,"a":2},`, "1]"}, {"items:\n", "- name: a\n  value: b\n", ""}, // the data of other programs
	} {
		text := []byte(parts[0] + strings.Repeat(parts[1], (api.MaxMeshFile-20)/len(parts[1])) + parts[2])
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := meshfile.Parse(text).Plan(&sqlite.Image{}, meshfile.Config{Snapshot: &mesh.Snapshot{}})
		runtime.ReadMemStats(&after)
		if mb := (after.TotalAlloc - before.TotalAlloc) >> 20; err == nil || mb > 150 {
			t.Errorf("%q: %d MB, %.100v", parts, mb, err)
		}
	}
}

func TestLargeFileWithSingleQuotes(t *testing.T) {
	text := "backends:\n" + strings.Repeat("  'a': {'app': 'a', 'region': 'eu', 'addr': 'x', 'weight': 1}\n", 45_000)
	_, err := meshfile.Parse([]byte(text)).Plan(&sqlite.Image{}, meshfile.Config{Snapshot: &mesh.Snapshot{}})
	if err == nil || !strings.Contains(err.Error(), `"a" appears twice`) {
		t.Errorf("the file was not read: %.200v", err)
	}
}
