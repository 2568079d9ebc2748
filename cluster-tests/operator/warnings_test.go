package operator

import (
	"errors"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRestartForgetsNoPOP: a POP that is restarted while another one is dead still lists it with its version,
// warns of it, and does not take it for an older one.
func TestRestartForgetsNoPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	restarted, dead := m.POPs[0], m.POPs[2]
	version := dead.Status(t).Version
	dead.Kill(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { return m.POPs[1].CheckMember(dead.Node, "failed") })
	restarted.Kill(t)
	restarted.Start(t)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		return errors.Join(checkWarns(t, restarted, "POP "+dead.Node+" does not answer"), restarted.CheckMember(dead.Node, "failed"))
	})
	if out := restarted.MustRun(t, "pop", "list", "--json"); !strings.Contains(out, dead.Node) || strings.Count(out, `"`+version+`"`) != 3 {
		t.Errorf("pop list: %s", out)
	}
	restarted.MustRun(t, "service", "add", "web", "--fallback", "sorry")
	restarted.MustRun(t, "pop", "forget", dead.Node)
	if checkWarns(t, restarted, "POP "+dead.Node) == nil {
		t.Errorf("%s is still in the status after it was forgotten", dead.Node)
	}
	m.POPs[1].WaitFor(t, func() error {
		if _, _, errs := m.POPs[1].Run(t, "requests", "--app", "web", "--by", "day"); !strings.Contains(errs, "the part of POP "+dead.Node) {
			return errors.New("the sums do not name the forgotten POP: " + errs)
		}
		return nil
	})
}
