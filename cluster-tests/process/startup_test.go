package process

import (
	"net"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestStartUp: a POP serves its first client within ten seconds after exec.
func TestStartUp(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Stopwatch)
	addr := harness.FreeAddress(t)
	p := harness.NewPOP(t, "EDGEPROXY_LISTEN_ADDR="+addr)
	p.Seed(t, harness.StartBackends(t, "sa")...)
	for _, start := range []string{"first start", "restart"} {
		began := time.Now()
		p.Launch(t)
		var first net.Conn
		harness.Eventually(t, harness.WaitTimeout, func() (err error) {
			first, err = harness.ClientsOf(addr).Dial(nil)
			return err
		})
		accepted := time.Since(began)
		_, err := first.Read(make([]byte, 1))
		served := time.Since(began)
		t.Logf("%s: accepted after %s, served after %s", start, accepted, served)
		if err != nil || served > harness.TimeLimit(t, 10*time.Second) {
			t.Errorf("%s: the first client has waited for %s: %v", start, served, err)
		}
		first.Close()
		p.Stop(t)
	}
}
