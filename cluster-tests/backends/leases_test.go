package backends

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestLeasesKeepALimitInALargeMesh: bursts get the limit, and at most a fifth more for each new lender, after an upgrade and a death.
func TestLeasesKeepALimitInALargeMesh(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time, needs.Quiet) // a POP gives its lender up after 1.5 s
	m := planLargeMesh(t)
	m.Start(t)
	harness.MustRunAt(t, m.POPs[0], "backend add db --app myapp --region sa --pop= --addr %s --hard %d", harness.StartBackend(t, "db", "sa").Addr, dbLimit)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "db", "up")
	addSingleSlot(t, m.POPs[0])
	lender, others := m.POPs[0], m.POPs[1:] // only the first POP is in the backend's region
	awaitLender(t, lender, m.POPs)
	harness.CloseAll(fillDB(t, others...))
	killSuccessor := func(t testing.TB) {
		if err := syscall.Kill(lender.PID, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
	}
	most := dbLimit
	for _, event := range []func(testing.TB){lender.Upgrade, killSuccessor} {
		most += dbLimit / 5
		event(t)
		var open []*harness.ClientConn
		harness.Eventually(t, harness.WaitTimeout, func() error {
			open = append(open, harness.OpenBurst(t, 2*dbLimit, others...)...)
			if len(open) < dbLimit {
				return fmt.Errorf("%d clients got in, want %d", len(open), dbLimit)
			}
			return nil
		})
		if len(open) > most {
			t.Errorf("%d clients got in, the limit is %d", len(open), dbLimit)
		}
		harness.CloseAll(open)
	}
}

// addSingleSlot adds a backend with one slot to the region sa. Some POPs would have to wait for it, so explain names the lender.
func addSingleSlot(t *testing.T, p *harness.POP) {
	t.Helper()
	harness.MustRunAt(t, p, "backend add small --app small --region sa --pop= --addr %s --hard 1", harness.StartBackend(t, "small", "sa").Addr)
}

// awaitLender waits until the POPs agree that lender lends the slot of addSingleSlot. The POP that holds the slot names no lender.
func awaitLender(t *testing.T, lender *harness.POP, pops []*harness.POP) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		var said string
		for _, p := range pops {
			said += p.MustRun(t, "explain", "192.0.2.1", "--app", "small", "--json")
		}
		named, agreeing := strings.Count(said, `"lender":`), strings.Count(said, fmt.Sprintf(`"lender": %q`, lender.Node))
		if agreeing < len(pops)-1 || agreeing < named {
			return fmt.Errorf("the POPs do not agree on the lender %s: %s", lender.Node, said)
		}
		return nil
	})
}
