package backends

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// dbLimit is the hard limit of the backend db.
const dbLimit = 10

// planLargeMesh returns three POPs that are above their fanout limit, and so have no shares.
func planLargeMesh(t *testing.T) *harness.Mesh {
	return harness.PlanMesh(t, 3, harness.NoHealthChecks, harness.LongConnectTimeout, harness.FanoutLimit+"=2")
}

// startWithDB starts the mesh, and adds the backend db to its first POP.
func startWithDB(t *testing.T, m *harness.Mesh) {
	t.Helper()
	m.Start(t)
	db, owner := harness.StartBackend(t, "db", "sa"), m.POPs[0]
	owner.MustRun(t, "backend", "add", "db", "--app", "myapp", "--region", "sa", "--addr", db.Addr.String(),
		"--soft", "1", "--hard", strconv.Itoa(dbLimit), "--pop", owner.Node)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "db", "up")
}

// fillDB sends bursts to the POPs until they have all slots of db. It ends the test if they get more.
func fillDB(t *testing.T, pops ...*harness.POP) (open []*harness.ClientConn) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if open = append(open, harness.OpenBurst(t, 2*dbLimit, pops...)...); len(open) > dbLimit {
			t.Fatalf("%d clients got in, the limit is %d", len(open), dbLimit)
		}
		if len(open) < dbLimit {
			return fmt.Errorf("%d clients got in, want %d", len(open), dbLimit)
		}
		return nil
	})
	return open
}

func expectRefusal(t *testing.T, p *harness.POP) {
	if conn, err := p.DialBackend(""); err == nil {
		conn.Close()
		t.Error("a client got in above the limit")
	}
}

// waitForFullAnswer sends clients to a POP until the POP of db has refused one.
func waitForFullAnswer(t *testing.T, p *harness.POP) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if expectRefusal(t, p); p.Metric(t, "edgeproxy_backend_full_answers_total") == 0 {
			return fmt.Errorf("%s has got no answer \"full\"", p.Node)
		}
		return nil
	})
}

// withFewerClients returns the POP that has fewer of the connections. A POP that has all slots refuses without asking.
func withFewerClients(open []*harness.ClientConn, a, b *harness.POP) *harness.POP {
	atA := 0
	for _, conn := range open {
		if conn.RemoteAddr().String() == harness.ReachableAddr(a.ListenAddr()) {
			atA++
		}
	}
	if 2*atA > len(open) {
		return b
	}
	return a
}

func waitForLinkSlots(t *testing.T, owner *harness.POP, want float64) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := owner.Metric(t, "edgeproxy_backend_link_slots", `backend="db"`); got != want {
			return fmt.Errorf("links hold %v slots, want %v", got, want)
		}
		return nil
	})
}

func expectNoFailure(t *testing.T, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		if n := p.Metric(t, "edgeproxy_backend_connect_failures_total"); n > 0 {
			t.Errorf("%s counts %v failed connects", p.Node, n)
		}
	}
}

func TestPOPOfABackendKeepsItsLimitInALargeMesh(t *testing.T) {
	needs.Declare(t, needs.Landing)
	m := planLargeMesh(t)
	startWithDB(t, m)
	open := fillDB(t, m.POPs...)
	waitForFullAnswer(t, withFewerClients(open, m.POPs[1], m.POPs[2]))
	harness.Eventually(t, harness.WaitTimeout, func() error { return m.POPs[0].CheckState("db", "full") })
	harness.ExpectWords(t, m.POPs[0].Explain(t, "192.0.2.1").Candidates[0].Why, "hard limit of 10", m.POPs[0].Node)
	m.POPs[0].MustRun(t, "service", "add", "myapp")
	harness.ExpectWords(t, m.POPs[0].MustRun(t, "service", "list"), " 1/1 ")
	harness.CloseAll(open)
	fillDB(t, m.POPs[2])
	expectNoFailure(t, m.POPs...)
}

// stallAfterNextUpgrade returns a function that waits until the current process of a POP drains. It then stops that
// process for longer than its clients wait for a slot.
func stallAfterNextUpgrade(t *testing.T, p *harness.POP) func() {
	const message, stall = "this one drains", 1200 * time.Millisecond
	pid, earlier := p.PID, len(p.Log.Lines(message))
	return func() {
		err := harness.WaitFor(harness.WaitTimeout, func() error {
			if len(p.Log.Lines(message)) == earlier {
				return fmt.Errorf("process %d does not drain", pid)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		} else if syscall.Kill(pid, syscall.SIGSTOP) == nil { // it may have ended already
			harness.WaitUntil(t.Context(), time.Now().Add(stall))
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	}
}

func TestUpgradesOfTheBackendsPOPAdmitNoFurtherClient(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := planLargeMesh(t)
	startWithDB(t, m)
	owner, open := m.POPs[0], fillDB(t, m.POPs[1])
	waitForFullAnswer(t, m.POPs[2])

	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 4 {
		clients.Go(func() {
			for pace := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-pace {
				expectRefusal(t, m.POPs[2])
			}
		})
	}
	for round := range 2 { // in the second upgrade, the old process has only inherited slots
		if round == 1 {
			clients.Go(stallAfterNextUpgrade(t, owner))
		}
		owner.Upgrade(t)
		expectRefusal(t, owner)
		waitForLinkSlots(t, owner, dbLimit)
	}
	stop()
	clients.Wait()
	expectNoFailure(t, m.POPs...)

	for _, conn := range open {
		conn.CheckAlive(t)
	}
	harness.CloseAll(open)
	fillDB(t, m.POPs...)
}

func TestSilentPOPBlocksNoSlotsAndKeepsItsClients(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := planLargeMesh(t)
	startWithDB(t, m)
	owner, silent := m.POPs[0], m.POPs[1]
	open := fillDB(t, silent)

	silent.Signal(t, syscall.SIGSTOP)
	defer silent.Signal(t, syscall.SIGCONT)
	waitForLinkSlots(t, owner, 0)
	fillDB(t, m.POPs[2])
	silent.Signal(t, syscall.SIGCONT)

	for _, conn := range open {
		conn.CheckAlive(t)
	}
	waitForLinkSlots(t, owner, 2*dbLimit)
	harness.CloseAll(open[1:])
	waitForLinkSlots(t, owner, dbLimit+1)
	expectRefusal(t, owner)
}
