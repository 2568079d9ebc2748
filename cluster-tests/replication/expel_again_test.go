package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// lastReleaseWithKeyLeak lists its cluster keys to any Serf member.
const lastReleaseWithKeyLeak = "12395739"

// TestExpelWarnsOfKeyLeak: a script expels a POP while one of 1.0 stays. The command succeeds and warns, whichever POP
// it calls. The remedy that it gives works, whether or not the thief has come back with the new key.
func TestExpelWarnsOfKeyLeak(t *testing.T) {
	needs.Declare(t, needs.Time)
	for name, c := range map[string]struct{ callsOlder, thiefReturns bool }{
		"through today's POP, thief returns":   {thiefReturns: true},
		"through the older POP, thief is gone": {callsOlder: true},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			m := harness.PlanMesh(t, 3)
			today, older, thief := m.POPs[0], m.POPs[1], m.POPs[2]
			older.Program = harness.BuildCommit(t, lastReleaseWithKeyLeak)
			thief.Program = older.Program
			m.Start(t)
			older.Program = harness.Binary // for commands, and for its next start
			called := today
			if c.callsOlder {
				called = older
			}

			first, errs := expelByScript(t, called, thief.Node)
			warning, _, _ := strings.Cut(errs, "\n")
			harness.ExpectWords(t, warning, "warning: a version before 1.1 runs on "+older.Node+", so", "upgrade", "expel again")
			if check := first.Checks[0]; !strings.Contains(check.Text, "Upgrade "+older.Node+" to") || check.Command != "edgeproxy pop expel "+thief.Node {
				t.Errorf("the first check is %+v, want an upgrade of %s and a second expulsion", check, older.Node)
			}

			older.Stop(t)
			older.Start(t)
			harness.WaitForMesh(t, today, older)
			waitForNewTags(t, called, older)
			if c.thiefReturns {
				thief.Kill(t)
				thief.SetEnv("EDGEPROXY_CLUSTER_KEY", strings.TrimSpace(today.MustRun(t, "keys", "show")))
				thief.Start(t)
				harness.WaitForMesh(t, m.POPs...)
			}
			second, errs := expelByScript(t, called, thief.Node)
			if strings.Contains(errs, "warning") || len(second.Checks) != len(first.Checks)-1 || second.KeyID == first.KeyID {
				t.Errorf("the second expulsion must replace the key %s without a warning: %+v\n%s", first.KeyID, second, errs)
			}
			checkShutOut(t, second, thief, today, older)
		})
	}
}

// waitForNewTags waits until a POP lists the level of one that was upgraded. After a quick restart it lists that POP
// as alive all the time, and gossip brings the new tags a moment after the stream is back.
func waitForNewTags(t *testing.T, at, upgraded *harness.POP) {
	t.Helper()
	const oldLevel = "4"
	harness.Eventually(t, harness.WaitTimeout, func() error {
		members, err := harness.GetJSON[[]api.Member](at, "members")
		isUpgraded := func(m api.Member) bool { return m.Name == upgraded.Node && m.Tags["l"] != oldLevel }
		if err == nil && !slices.ContainsFunc(members, isUpgraded) {
			err = fmt.Errorf("%s lists %s with the level of 1.0", at.Node, upgraded.Node)
		}
		return err
	})
}
