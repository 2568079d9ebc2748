package monitor

import (
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestEachBackendWhoseTargetChangesWithAServiceIsFound(t *testing.T) {
	needs.Slow(t, needs.Landing)
	before, found := &mesh.Snapshot{}, 0
	for step := range meshtest.RandomSteps(t, 2000) {
		snap, check := step.Followed, mesh.Check{Kind: mesh.CheckHTTP}
		apps := appsWithOtherService(before, snap)
		for b := range snap.Backends.All() {
			if old, now := Target(before, b, check), Target(snap, b, check); old != now {
				found++
				if !slices.Contains(apps, b.App) {
					t.Fatalf("after %v, %+v has become %+v, but the apps are %q", step.Writes, old, now, apps)
				}
			}
		}
		before = snap
	}
	if found == 0 {
		t.Error("no target has changed")
	}
}
