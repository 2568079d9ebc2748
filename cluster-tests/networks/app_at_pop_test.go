//go:build slow

package networks

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestAppAtPOP: two POPs have an app each, which the other POP cannot reach directly. If an app
// or a POP fails, clients get the other app. Connections through the other POP are counted once,
// and survive an upgrade of either POP.
func TestAppAtPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s", harness.LongConnectTimeout)
	sa, us := m.POPs[0], m.POPs[1]
	apps := []*harness.Backend{harness.StartBackend(t, "at-sa", "sa"), harness.StartBackend(t, "at-us", "us")}
	for i, p := range m.POPs {
		p.MustRun(t, "backend", "add", apps[i].ID(), "--app", "web", "--region", apps[i].Region(), "--addr", apps[i].Addr.String(), "--api", p.API)
	}
	for _, p := range m.POPs {
		for i, at := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				b, err := p.BackendInfo(apps[i].ID())
				if err == nil && (b.POP != at.Node || b.State != "up" || len(b.Checks) != 1 || b.Checks[0].POP != at.Node) {
					err = fmt.Errorf("%s: want it to be reached and checked by %s alone: %+v", p.Node, at.Node, b)
				}
				return err
			})
		}
	}

	// Each POP can send clients to both apps. Clients prefer the app in their region while it has
	// room, so it is disabled here.
	sa.MustRun(t, "backend", "disable", "at-sa")
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckBackend("", "at-us") })
	if _, out, _ := sa.Run(t, "explain", "8.8.8.8", "--api", sa.API); !strings.Contains(out, "goes to at-us through "+us.Node) {
		t.Errorf("explain says %s", out)
	}
	var open []*harness.ClientConn
	for range 20 {
		open = append(open, sa.ConnectToBackend(t, ""))
	}
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckConnections("at-us", 20) }) // each counts once
	}
	for _, p := range m.POPs {
		p.Upgrade(t)
		harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckBackend("", "at-us") })
		for _, v := range open {
			if err := v.Echo("still there?"); err != nil {
				t.Fatalf("after the upgrade of %s: %v", p.Node, err)
			}
		}
	}

	harness.CloseAll(open) // the processes from before the upgrades end when their connections do

	// When a POP dies, only its own app is down.
	sa.MustRun(t, "backend", "enable", "at-sa")
	if err := syscall.Kill(us.PID, syscall.SIGKILL); err != nil { // the process since the upgrade
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if b, err := sa.BackendInfo("at-us"); err != nil || b.State != "down" || !strings.Contains(b.Why, us.Node) {
			return fmt.Errorf("at-us is %s (%s), %v", b.State, b.Why, err)
		}
		return sa.CheckState("at-sa", "up")
	})
	for range 50 {
		if err := sa.CheckBackend("", "at-sa"); err != nil {
			t.Fatal(err)
		}
	}
}

// TestThroughPOPLikeDirect: a backend that only another POP reaches gets the PROXY header with
// the client's address, its share by weight, and the clients that it had before. Its hard limit
// counts the connections of all POPs.
func TestThroughPOPLikeDirect(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, append(harness.TrustProxyHeaders, "EDGEPROXY_BINDING_TTL_SECS=600", harness.LongConnectTimeout)...)
	sa, us := m.POPs[0], m.POPs[1]
	reader := harness.StartGoHeaderReader(t)
	us.MustRun(t, "backend", "add", "reader", "--region", "us", "--addr", reader.Addr.String(), "--proxy-protocol", "v2")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		got, _, err := harness.RequestWithPrefix(sa.ListenAddr(), harness.ProxyHeader(2, "203.0.113.7"))
		if err == nil && !strings.HasPrefix(got, "client=203.0.113.7:40000 ") {
			err = fmt.Errorf("the backend sees %s", got)
		}
		return err
	})
	us.MustRun(t, "backend", "remove", "reader")

	heavy, light := harness.StartBackend(t, "heavy", "us").Row(), harness.StartBackend(t, "light", "us").Row()
	heavy.Weight = 2
	// In one transaction, so that the slow start of both begins at the same time.
	if err := us.Write(harness.InsertSQL(heavy, light) + "INSERT INTO backend_pops VALUES ('heavy', '" + us.Node + "'), ('light', '" + us.Node + "');"); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"heavy", "light"} {
		harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, id, "up")
	}
	var open []*harness.ClientConn
	for i := range 90 {
		open = append(open, sa.ConnectToBackend(t, fmt.Sprintf("200.160.2.%d", i)))
	}
	if got := harness.CountByBackend(open); !harness.WithinTolerance(got["heavy"], 60, 0.1) || !harness.WithinTolerance(got["light"], 30, 0.1) {
		t.Errorf("weights of 2 and 1 gave %v", got)
	}
	for i, first := range open[:10] {
		for range 3 {
			if got := sa.BackendFor(t, fmt.Sprintf("200.160.2.%d", i)); got != first.Backend {
				t.Fatalf("the client of %s went to %s", first.Backend, got)
			}
		}
	}

	harness.CloseAll(open)
	us.MustRun(t, "backend", "remove", "heavy")
	us.MustRun(t, "backend", "set", "light", "--hard", "10")
	for _, p := range m.POPs { // or an old report could make it look full at us
		p.WaitFor(t, func() error { return p.CheckConnections("light", 0) })
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if b, err := sa.BackendInfo("light"); err != nil || b.HardLimit != 10 {
			return fmt.Errorf("the limit is %d, %v", b.HardLimit, err)
		}
		return nil
	})
	for i := range 10 {
		harness.Eventually(t, harness.WaitTimeout, func() error { // the last one may be refused until the other POP's load is known
			v, err := sa.DialBackend(fmt.Sprintf("200.160.3.%d", i))
			if err == nil {
				t.Cleanup(func() { v.Close() })
			}
			return err
		})
	}
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckState("light", "full") })
		if v, err := p.DialBackend("200.160.3.10"); err == nil {
			v.Close()
			t.Errorf("%s let an eleventh connection through, with a limit of 10", p.Node)
		}
	}
}

// TestStoppedBesideApp: while a POP stops, new clients of other POPs get its app only if there is
// no other backend. Open connections stay open until they end.
func TestStoppedBesideApp(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.LongConnectTimeout, "EDGEPROXY_DRAIN_SECS=600")
	sa, us := m.POPs[0], m.POPs[1]
	us.MustRun(t, "backend", "add", "at-us", "--region", "us", "--addr", harness.StartBackend(t, "at-us", "us").Addr.String())
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckBackend("", "at-us") })
	open := sa.ConnectToBackend(t, "")
	us.Signal(t, syscall.SIGTERM)
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckState("at-us", "down") })
	if err := sa.CheckBackend("", "at-us"); err != nil {
		t.Errorf("the only backend: %v", err)
	}
	sa.MustRun(t, "backend", "add", "at-sa", "--region", "sa", "--addr", harness.StartBackend(t, "at-sa", "sa").Addr.String())
	harness.Eventually(t, harness.WaitTimeout, func() error { return sa.CheckBackend("", "at-sa") })
	if err := open.Echo("still there?"); err != nil {
		t.Error(err)
	}
	open.Close()
	if code := us.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("it ended with %d", code)
	}
}

// TestLoopbackWithoutPOP: status and check warn of a backend with a loopback address and no POP,
// because each POP would connect to its own machine.
func TestLoopbackWithoutPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2)
	p := m.POPs[0]
	if err := p.Write(harness.InsertSQL(harness.StartBackend(t, "somewhere", "sa").Row())); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		for _, command := range [][]string{{"status", "--api", p.API}, {"check", "--db", p.DB}} {
			if _, out, _ := p.Run(t, command...); !strings.Contains(out, "edgeproxy backend set somewhere --pop "+p.Node) {
				return fmt.Errorf("%s says %s", command, out)
			}
		}
		return nil
	})
	p.MustRun(t, "backend", "set", "somewhere", "--pop", p.Node)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if _, out, _ := p.Run(t, "status", "--api", p.API); !strings.HasPrefix(out, "All is well") {
			return fmt.Errorf("status says %s", out)
		}
		return nil
	})
}
