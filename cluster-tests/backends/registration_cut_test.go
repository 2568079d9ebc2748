package backends

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestWhoIsCutOffDeletesNothing: a POP that receives a backend's heartbeats is
// cut off for more than ten TTLs, and the backend sends them to another POP. The
// first POP can stop routing to the backend, but must not delete it: as the
// later write, the delete would win on both POPs.
func TestWhoIsCutOffDeletesNothing(t *testing.T) {
	needs.Declare(t, needs.Time)
	s := harness.NewLoopback(t, harness.SeedOf(t), false)
	if why := s.Refuses("cut"); why != "" {
		t.Fatal(why)
	}
	m := harness.PlanMesh(t, 2)
	for _, p := range m.POPs {
		s.Place(p)
		p.Env = append(p.Env, harness.ShortTTL, harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=off")
	}
	m.Start(t)
	first, other := m.POPs[0], m.POPs[1]
	b := harness.StartBackend(t, "sa-1", "sa")
	first.Register(t, b, `,"weight":7`)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		first.SendHeartbeat(t, "sa-1", "", 200)
		return harness.CheckStateOnAll(t, m.POPs, "sa-1", "up")
	})
	cut := func(is bool) {
		for _, ends := range [][2]int{{0, 1}, {1, 0}} {
			if err := s.Change(ends[0], ends[1], func(l *harness.Link) { l.Cut = is }); err != nil {
				t.Fatal(err)
			}
		}
	}
	beats := func(d time.Duration) {
		t.Helper()
		for began := time.Now(); time.Since(began) < d; <-time.After(200 * time.Millisecond) {
			other.SendHeartbeat(t, "sa-1", "", 200)
		}
	}
	cut(true)
	beats(14 * time.Second)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, []*harness.POP{first}, "sa-1", "expired")
	if n := first.Metric(t, "edgeproxy_registrations_deleted_total"); n != 0 {
		t.Errorf("the POP that is cut off deleted %v", n)
	}
	cut(false)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		other.SendHeartbeat(t, "sa-1", "", 200)
		for _, p := range m.POPs {
			if v := p.Backends(t)["sa-1"]; v.State != "up" || v.Weight != 7 {
				return fmt.Errorf("%s has %+v", p.Node, v)
			}
		}
		return nil
	})
	beats(4 * time.Second)
}

// TestAgentLeavesWhatIsNotItsOwn: an agent that stops does not remove a backend
// that is no longer its own, because an operator has made the row static or a
// successor has registered another address.
func TestAgentLeavesWhatIsNotItsOwn(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, harness.StartBackends(t, "us"), harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=off")
	operators, successors := harness.StartBackend(t, "sa-1", "sa"), harness.StartBackend(t, "sa-2", "sa")
	first, second := harness.StartAgent(t, harness.StartBackend(t, "sa-1", "sa"), []*harness.POP{p}, "--interval", "200ms"), harness.StartAgent(t, harness.StartBackend(t, "sa-2", "sa"), []*harness.POP{p})
	for _, a := range []*harness.Agent{first, second} { // the POP has the row before the agent has the answer
		p.WaitFor(t, func() error { return a.Log.CheckLine(`"backend registered"`) })
	}
	p.Register(t, successors, "")
	// The address comes first, so that the POP has it when it refuses the agent.
	p.SQL(t, fmt.Sprintf("UPDATE backends SET wg_ip = '%s', port = %d WHERE id = 'sa-1'; DELETE FROM registrations WHERE id = 'sa-1'", operators.Addr.Addr(), operators.Addr.Port()))
	harness.Eventually(t, harness.WaitTimeout, func() error { return first.Log.CheckLine("is static") })
	for _, a := range []*harness.Agent{first, second} {
		if err := a.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
	first.WaitForExit(t, 0)
	second.WaitForExit(t, 0, "not unregistered: its ID now belongs to another backend")
	p.SendHeartbeat(t, "sa-2", "", 200)
	for id, b := range map[string]*harness.Backend{"sa-1": operators, "sa-2": successors} {
		if v := p.Backends(t)[id]; v.State != "up" || v.Addr != b.Addr.String() {
			t.Errorf("%s is %+v, want it at %s", id, v, b.Addr)
		}
	}
}

// TestHeartbeatsThatAreNotSent: if damaged records keep a POP from replicating
// its writes, it refuses heartbeats, and agents use the next POP.
func TestHeartbeatsThatAreNotSent(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, withSafeTTL, harness.AllowLoopback)
	good, bad := m.POPs[0], m.POPs[1]
	harness.StartAgent(t, harness.StartBackend(t, "sa-2", "sa"), []*harness.POP{bad, good})
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-2", "up")
	bad.SQL(t, `CREATE TRIGGER no_more BEFORE INSERT ON crdt_rows BEGIN SELECT RAISE(ABORT, 'no more'); END;
		CREATE TRIGGER no_change BEFORE UPDATE ON crdt_rows BEGIN SELECT RAISE(ABORT, 'no more'); END;
		UPDATE backends SET weight = 2`)
	expectStaysUp(t, "sa-2", 2*safeTTL, nil, m.POPs...)
	if pop := good.HeartbeatPOP(t, "sa-2"); pop != good.Node {
		t.Errorf("the last heartbeat was %s's", pop)
	}
	if a := bad.MustRequest(t, "POST", "/api/v1/heartbeat/sa-2", ""); a.Code != 503 || !strings.Contains(a.Body, "not sent yet") {
		t.Errorf("a heartbeat is answered %d %s", a.Code, a.Body)
	}
	bad.SQL(t, "DROP TRIGGER no_more; DROP TRIGGER no_change")
	bad.SendHeartbeat(t, "sa-2", "", 200)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}
