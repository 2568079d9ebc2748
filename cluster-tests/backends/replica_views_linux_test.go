package backends

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestOperatorSeesReplicas: lists show each replica, and the row's ID stands for all, also for one that has left DNS.
func TestOperatorSeesReplicas(t *testing.T) {
	needs.Declare(t, needs.Root)
	server, m := startOneNameDNS(t), harness.PlanMesh(t, 2)
	for _, p := range m.POPs {
		server.useFor(t, p)
	}
	m.Start(t)
	a, b := m.POPs[0], m.POPs[1]
	first := harness.StartBackendOn(t, "first", "sa", testkit.NewHost())
	second := netip.AddrPortFrom(netip.MustParseAddr(testkit.NewHost()), first.Port())
	harness.ServeBackend(t, "second", "sa", listenWhenFree(t, second.String()))
	firstID, secondID := "db@"+first.Addr().String(), "db@"+second.Addr().String()
	server.addr.Store(fmt.Sprint(first.Addr(), " ", second.Addr()))
	a.MustRun(t, "backend", "add", "db", "--region", "sa", "--addr", fmt.Sprint("db:", first.Port()), "--spread", "--hard", "1", "--wait", "30s")
	for range 2 {
		b.ConnectToBackend(t, "")
	}
	a.WaitFor(t, func() error { return a.CheckConnections("db", 2) })
	harness.ExpectWords(t, a.MustRun(t, "backend", "list"), firstID, secondID)
	if replica := a.Backends(t)[firstID]; replica.Row != "db" || replica.IP != first.Addr().String() {
		t.Errorf("a replica in the API: %+v", replica)
	}

	dead := testkit.NewHost()
	server.addr.Store(fmt.Sprint(second.Addr(), " ", dead))
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections("db@"+dead, 0) })
	harness.ExpectWords(t, b.MustRun(t, "client", "list", "--backend", "db"), firstID, secondID)
	a.MustRun(t, "backend", "drain", "db")
	b.WaitFor(t, func() error { return b.CheckState("db", "draining") })
	if code, _, errs := b.Run(t, "backend", "drain", "db", "--wait", "1ms"); code != 1 || !strings.Contains(errs, b.Node+" (connections: 2)") {
		t.Errorf("drain with a connection to an ended replica: %d, %s", code, errs)
	}
	b.MustRun(t, "client", "end", "--backend", "db")
	a.MustRun(t, "backend", "drain", "db", "--wait", "30s")
	a.MustRun(t, "backend", "enable", "db", "--wait", "30s") // one replica that passes is enough
}
