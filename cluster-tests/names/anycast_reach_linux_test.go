package names

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestAnycastWithoutWayToBackend cuts the two POPs that check the only backend off from it. They call it down,
// but the third POP reaches it, and must be the one that keeps the route.
func TestAnycastWithoutWayToBackend(t *testing.T) {
	needs.Declare(t, needs.Root)
	for name, app := range map[string]string{"with an app": "web", "without an app": ""} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			m, net := harness.PlanNetMesh(t, 3, "EDGEPROXY_ANYCAST="+anycastAddr, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s")
			for i, region := range []string{"eu", "eu", "ap"} {
				m.POPs[i].SetEnv("EDGEPROXY_REGION", region)
			}
			m.Start(t)
			backend, healthy := harness.StartBackendOn(t, "b", "eu", net.HostAddr()), m.POPs[2]
			healthy.MustRun(t, "backend", "add", "b", "--app", app, "--region", "eu", "--addr", backend.String())
			announces := func(p *harness.POP) bool { return p.Metric(t, "edgeproxy_anycast_announced") == 1 }
			waitFor := func(want bool, always func()) {
				t.Helper()
				harness.Eventually(t, time.Minute, func() error {
					if always(); announces(m.POPs[0]) != want || announces(m.POPs[1]) != want || !announces(healthy) {
						return fmt.Errorf("the first two POPs do not have announced = %t, or the third does not announce", want)
					}
					return nil
				})
			}
			waitFor(true, func() {})
			for i := range 2 {
				net.Nft(t, i, fmt.Sprintf("table inet cut {\n chain out {\n type filter hook output priority 0\n tcp dport %d drop\n }\n}\n", backend.Port()))
			}
			waitFor(false, func() {
				if !announces(healthy) {
					t.Fatal("the POP that reaches the backend has withdrawn")
				}
			})
			if err := healthy.CheckBackend("", "b"); err != nil {
				t.Error(err)
			}
		})
	}
}
