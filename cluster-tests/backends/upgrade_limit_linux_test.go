package backends

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestUpgradeKeepsASharedLimit: one POP holds all slots of a database, and clients keep asking at a far one. None gets in
// while that POP goes from the last release to this one, or is upgraded again. They do once the slots are free.
func TestUpgradeKeepsASharedLimit(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Root, needs.Quiet) // a successor waits only 1.5 s for the reports
	network, m := harness.NewNamespaces(t, harness.SeedOf(t), false), harness.PlanMesh(t, 2, harness.NoHealthChecks, harness.LongConnectTimeout)
	holder, far := m.POPs[0], m.POPs[1]
	network.Env = []string{"EDGEPROXY_PROXY_PROTOCOL=off"}
	network.Place(holder)
	network.Place(far)
	network.SetRoundTrip(0, 1, 100*time.Millisecond)
	far.Program = filepath.Join(t.TempDir(), "edgeproxy")
	installProgram(t, far, harness.BuildLastRelease(t))
	m.Start(t)
	db := harness.StartBackendOn(t, "db", "sa", network.Host)
	harness.MustRunAt(t, holder, "backend add db --app myapp --region sa --pop= --addr %s --hard %d", db, dbLimit)
	waitForShares(t, m, "db")
	open := fillDB(t, holder)
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections("db", dbLimit) })

	installProgram(t, far, harness.Binary)
	for range 2 {
		expectRefusalsDuring(t, far, func() {
			far.Upgrade(t)
			waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections("db", dbLimit) })
		})
	}
	harness.CloseAll(open)
	fillDB(t, far)
}

// expectRefusalsDuring sends a client to the POP every 20 ms.
func expectRefusalsDuring(t *testing.T, p *harness.POP, event func()) {
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	door := harness.ReachableAddr(p.ListenAddr())
	clients.Go(func() {
		for next := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-next {
			clients.Go(func() {
				if isGreeted(door) {
					t.Error("a client got in above the limit")
				}
			})
		}
	})
	event()
}

// isGreeted reports whether a client gets a backend, and leaves at once.
func isGreeted(addr string) bool {
	conn, err := net.DialTimeout("tcp", addr, harness.WaitTimeout)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
	n, _ := conn.Read(make([]byte, 1))
	return n > 0
}
