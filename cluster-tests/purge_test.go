package clustertests

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// expectNotified waits until the file of a POP says whether its next process must expect to be taken for stopped.
func expectNotified(t *testing.T, p *harness.POP, want bool) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if file, err := os.ReadFile(p.DB + ".peers"); err != nil || strings.Contains(string(file), `"notified"`) != want {
			return fmt.Errorf("%s knows %s (%v); want a notified POP: %t", p.Node, file, err, want)
		}
		return nil
	})
}

func TestPurgeSkipsOnlyAStoppedPOP(t *testing.T) {
	t.Parallel()
	s := startCuttableSite(t, 2, harness.Binary)
	const purge = "cache purge web --wait 1s"
	s.far.Stop(t)
	expectExit(t, s.near, purge, 0, "empty cache: "+s.far.Node)
	expectWords(t, s.near.MustRun(t, strings.Fields(purge)...), "purged at 1 of 2 POPs")
	s.near.Stop(t)
	expectNotified(t, s.near, false)
	expectNotified(t, s.far, true)
	s.near.Start(t)
	expectExit(t, s.near, purge, 0, "empty cache: "+s.far.Node)

	s.far.Start(t)
	harness.WaitForMesh(t, s.POPs...)
	expectNotified(t, s.far, false)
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
	s.far.Upgrade(t)
	harness.Eventually(t, harness.WaitTimeout, s.farServes(t, "/page", "version=0 "))
	s.version.Store(1)
	expectExit(t, s.near, "cache purge web --wait 1s", 0, s.far.Node)
	harness.Eventually(t, harness.WaitTimeout, s.farServes(t, "/page", "version=1 "))
	for _, cut := range []bool{true, false} {
		s.cutOffFar(cut)
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if all := fmt.Sprint(s.far.Status(t).Warnings); strings.Contains(all, "empties its cache") != cut {
				return fmt.Errorf("cut off: %t, and the warnings are %s", cut, all)
			}
			return nil
		})
	}
}

func TestLastSurvivorKeepsItsCache(t *testing.T) {
	t.Parallel()
	s := startCuttableSite(t, 2, harness.Binary)
	s.near.Kill(t)
	s.far.WaitFor(t, func() error { return s.far.CheckMember(s.near.Node, "failed") })
	s.far.Stop(t)
	s.far.Start(t)
	s.far.MustRun(t, "cache", "purge", "web", "--tag", "page") // its repetition shows that 10 s have passed
	s.far.WaitFor(t, s.farServes(t, "/page", "version=0 "))
	s.far.WaitFor(t, s.farServes(t, "/other", "version=0 "))
	s.version.Store(1)
	s.far.WaitFor(t, s.farServes(t, "/page", "version=1 "))
	s.far.WaitFor(t, s.farServes(t, "/other", "version=0 "))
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
