package names

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDNSThroughUpgradesAndDrain: no DNS query fails during an upgrade, and a
// POP that drains still answers.
func TestDNSThroughUpgradesAndDrain(t *testing.T) {
	needs.Declare(t, needs.Quiet) // an old process waits 250 ms for the query of a TCP client
	b := harness.StartBackend(t, "sa-1", "sa")
	p := harness.StartPOP(t, []harness.Row{b.Row()}, harness.WithDNS, harness.NoHealthChecks, harness.NoAffinity)
	var over atomic.Bool
	var all sync.WaitGroup
	var asked atomic.Int64
	var failed atomic.Pointer[error]
	for _, tcp := range []bool{false, false, true} {
		all.Go(func() {
			for !over.Load() || asked.Load() < 100 {
				time.Sleep(2 * time.Millisecond)
				m, err := p.QueryDNS(harness.Lookup{Name: "myapp.internal", Qtype: "A", TCP: tcp})
				if err == nil && len(m.Answer) != 1 {
					err = fmt.Errorf("got %v", m)
				}
				if err != nil {
					err = fmt.Errorf("tcp %v, after %d: %w", tcp, asked.Load(), err)
					failed.CompareAndSwap(nil, &err)
				}
				asked.Add(1)
			}
		})
	}
	before := p.DNS
	for range 2 {
		p.Upgrade(t)
	}
	if p.DNS != before {
		t.Errorf("it answers at %s now, before at %s", p.DNS, before)
	}
	over.Store(true)
	all.Wait()
	if err := failed.Load(); err != nil {
		t.Error(*err)
	}
	v := p.ConnectToBackend(t, "")
	defer v.Close()
	pid := p.PID
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, p.CheckConnectRefused)
	if err := p.CheckAddresses("myapp.internal", b.Addr.Addr().String()); err != nil {
		t.Errorf("while it drains: %v", err)
	}
	v.Close()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if harness.IsRunning(pid) {
			return errors.New("it drains on")
		}
		return nil
	})
}
