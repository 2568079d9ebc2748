package services

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRenewalAmongManyCertificates: a POP watches a large directory instead of scanning it, and still serves a renewed file.
func TestRenewalAmongManyCertificates(t *testing.T) {
	needs.Declare(t, needs.Time)
	const others = 20
	ca := harness.NewCA(t)
	p, addr, base := startTLSService(t, harness.NoAffinity, harness.StartBackend(t, "plain", "sa").Row(), ca.Issue(t, "site.example"), nil)
	for i := range others {
		ca.Issue(t, fmt.Sprintf("site%d.example", i)).Install(t, fmt.Sprint(base, i))
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if n := countWatches(p.PID); n < 2*others {
			return fmt.Errorf("the POP watches %d files", n)
		}
		return nil
	})
	next := ca.Issue(t, "site.example")
	next.Install(t, base)
	const beforeFullScan = 30 * time.Second
	harness.Eventually(t, beforeFullScan, func() error {
		conn, err := harness.DialTLS(addr, ca.ClientConfig("site.example"), nil)
		if err != nil {
			return err
		}
		defer conn.Close()
		if got := conn.ConnectionState().PeerCertificates[0].SerialNumber.Int64(); got != next.Serial {
			return fmt.Errorf("certificate %d is served, want %d", got, next.Serial)
		}
		return nil
	})
}

// countWatches returns the number of a process's watches of inotify.
func countWatches(pid int) (n int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", pid))
	for _, file := range files {
		info, _ := os.ReadFile(file) // the descriptor may be closed by now
		n += strings.Count(string(info), "inotify wd:")
	}
	return n
}
