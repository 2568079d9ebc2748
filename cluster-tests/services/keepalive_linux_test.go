package services

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestTerminateProbesAfterAMinute: a silent TLS client gets its first keep-alive probe as late as a client of plain TCP.
func TestTerminateProbesAfterAMinute(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		ca := harness.NewCA(t)
		_, addr, _ := startTLSService(t, relay, harness.StartBackend(t, "plain", "sa").Row(), ca.Issue(t, "site.example"), nil)
		s := connectTLS(t, addr, ca.ClientConfig("site.example"))
		// A line of /proc/net/tcp has both addresses, the state, the queues and the timer. Timer 2 is keep-alive, in ticks of 10 ms.
		line := regexp.MustCompile(fmt.Sprintf(`:%04X \w+:%04X 01 \S+ 02:(\w+)`,
			netip.MustParseAddrPort(addr).Port(), netip.MustParseAddrPort(s.LocalAddr().String()).Port()))
		var timer [][]byte
		harness.Eventually(t, harness.WaitTimeout, func() error {
			table, _ := os.ReadFile("/proc/net/tcp")
			if timer = line.FindSubmatch(table); timer == nil {
				return errors.New("the POP's socket has no keep-alive timer")
			}
			return nil
		})
		ticks, _ := strconv.ParseInt(string(timer[1]), 16, 64)
		if left := time.Duration(ticks) * 10 * time.Millisecond; left < 30*time.Second || left > time.Minute {
			t.Errorf("the first probe is due in %s, want about a minute", left)
		}
	})
}
