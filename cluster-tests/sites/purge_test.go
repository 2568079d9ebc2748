package sites

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// checkNotified checks whether the file of a POP says that its next process must expect to be taken for stopped.
func checkNotified(p *harness.POP, want bool) error {
	if file, err := os.ReadFile(p.DB + ".peers"); err != nil || strings.Contains(string(file), `"notified"`) != want {
		return fmt.Errorf("%s knows %s (%v); want a notified POP: %t", p.Node, file, err, want)
	}
	return nil
}

func expectNotified(t *testing.T, p *harness.POP, want bool) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error { return checkNotified(p, want) })
}

func TestPurgeSkipsOnlyAStoppedPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startCuttableSite(t, 2)
	const purge = "cache purge web --wait 1s"
	s.stopFar(t)
	harness.ExpectWords(t, s.near.MustRun(t, strings.Fields(purge)...), "purged at 1 of 2 POPs")
	s.near.Stop(t)
	expectNotified(t, s.near, false)
	expectNotified(t, s.far, true)
	s.near.Start(t)
	harness.ExpectExit(t, s.near, purge, 0, "empty cache: "+s.far.Node)

	s.far.Start(t)
	harness.WaitForMesh(t, s.POPs...)
	expectNotified(t, s.far, false)
	waitForOutput(t, s.near, purge, "purged at 2 of 2 POPs") // near no longer takes it for stopped
	s.far.Kill(t)
	harness.ExpectExit(t, s.near, purge, 1, s.far.Node)

	s.far.Start(t)
	harness.WaitForMesh(t, s.POPs...)
	s.far.Upgrade(t) // its old process ends cleanly
	s.cutOffFar(true)
	harness.ExpectExit(t, s.near, purge, 1, s.far.Node)
}

func TestPurgeHoldsAtAPOPThatStartsCutOff(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startCuttableSite(t, 2)
	s.stopFar(t)
	s.cutOffFar(true)
	s.far.Start(t)
	s.far.Upgrade(t)
	waitForPage(t, s.far, "/page", "version=0 ")
	s.version.Store(1)
	harness.ExpectExit(t, s.near, "cache purge web --wait 1s", 0, s.far.Node)
	waitForPage(t, s.far, "/page", "version=1 ")
	for _, cut := range []bool{true, false} {
		s.cutOffFar(cut)
		harness.WaitForWarning(t, s.far, cut, "empties its cache")
	}
}

func TestLastSurvivorKeepsItsCache(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := startCuttableSite(t, 2)
	s.near.Kill(t)
	s.far.WaitFor(t, func() error { return s.far.CheckMember(s.near.Node, "failed") })
	s.far.Stop(t)
	s.far.Start(t)
	s.far.MustRun(t, "cache", "purge", "web", "--tag", "page") // its repetition shows that 10 s have passed
	waitForPage(t, s.far, "/page", "version=0 ")
	waitForPage(t, s.far, "/other", "version=0 ")
	s.version.Store(1)
	waitForPage(t, s.far, "/page", "version=1 ")
	waitForPage(t, s.far, "/other", "version=0 ")
}

func TestPurgeOutlastsALaggingReplica(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, restart := range map[string]bool{"running": false, "restarted": true} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			s := startCuttableSite(t, 2)
			harness.ExpectExit(t, s.near, "cache purge web --tag page --wait 30s", 0)
			if restart {
				s.far.Stop(t)
				s.far.Start(t)
			}
			waitForPage(t, s.far, "/page", "version=0 ")
			waitForPage(t, s.far, "/other", "version=0 ")
			s.version.Store(1)
			waitForPage(t, s.far, "/page", "version=1 ")
			waitForPage(t, s.far, "/other", "version=0 ")
		})
	}
}
