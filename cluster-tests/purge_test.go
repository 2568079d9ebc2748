package clustertests

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

func TestPurgeSkipsOnlyAStoppedPOP(t *testing.T) {
	t.Parallel()
	s := startCuttableSite(t, 2, harness.Binary)
	const purge = "cache purge web --wait 1s"
	s.far.Stop(t)
	expectExit(t, s.near, purge, 0, "empty cache: "+s.far.Node)
	s.near.Stop(t)
	s.near.Start(t)
	expectExit(t, s.near, purge, 0, "empty cache: "+s.far.Node)

	s.far.Start(t)
	harness.WaitForMesh(t, s.POPs...)
	s.far.Kill(t)
	expectExit(t, s.near, purge, 1, s.far.Node)

	s.far.Start(t)
	harness.WaitForMesh(t, s.POPs...)
	s.far.Upgrade(t) // its old process ends cleanly
	s.cutOffFar(true)
	expectExit(t, s.near, purge, 1, s.far.Node)
}

func TestPurgeHoldsAtAPOPThatStartsCutOff(t *testing.T) {
	t.Parallel()
	s := startCuttableSite(t, 2, harness.Binary)
	s.far.Stop(t)
	s.cutOffFar(true)
	s.far.Start(t)
	s.far.WaitFor(t, s.farServes(t, "/page", "version=0 "))
	s.version.Store(1)
	expectExit(t, s.near, "cache purge web --wait 1s", 0, s.far.Node)
	s.far.WaitFor(t, s.farServes(t, "/page", "version=1 "))
}

func TestPurgeOutlastsALaggingReplica(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"running": false, "restarted": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startCuttableSite(t, 2, harness.Binary)
			expectExit(t, s.near, "cache purge web --tag page --wait 30s", 0)
			if restart {
				s.far.Stop(t)
				s.far.Start(t)
			}
			s.far.WaitFor(t, s.farServes(t, "/page", "version=0 "))
			s.far.WaitFor(t, s.farServes(t, "/other", "version=0 "))
			s.version.Store(1)
			s.far.WaitFor(t, s.farServes(t, "/page", "version=1 "))
			s.far.WaitFor(t, s.farServes(t, "/other", "version=0 "))
		})
	}
}
