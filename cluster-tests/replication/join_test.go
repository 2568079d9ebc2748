package replication

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSeedsThatDoNotAnswer: one seed does not resolve, one refuses connections,
// one is the POP itself, and one starts later. The log and the status name the
// seeds that the POP waits for. Meanwhile it serves clients.
func TestSeedsThatDoNotAnswer(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 3)
	late, a, b := m.POPs[0], m.POPs[1], m.POPs[2]
	refused := harness.RefusingAddr(t).String()
	for i, p := range []*harness.POP{a, b} {
		p.SetEnv("EDGEPROXY_JOIN", strings.Join([]string{"nowhere.invalid:7946", refused, p.Setting("EDGEPROXY_GOSSIP_ADDR"), m.SeedAddr()}, ","))
		p.Seed(t, harness.StartBackend(t, fmt.Sprintf("sa-%d", i), "sa").Row())
	}
	harness.StartAll(t, a, b)
	for i, p := range []*harness.POP{a, b} {
		if got := p.BackendFor(t, ""); got != fmt.Sprintf("sa-%d", i) {
			t.Errorf("alone, a client went to %q", got)
		}
		harness.Eventually(t, harness.WaitTimeout, func() error {
			w := p.Status(t).Waiting
			if !harness.ContainsAll(w, []string{"nowhere.invalid:7946", refused, m.SeedAddr()}) {
				return fmt.Errorf("%s waits for %q", p.Node, w)
			}
			return nil
		})
		p.ExpectLog(t, `"level":"warn"`, "waiting to join", "nowhere.invalid", refused, "refused", m.SeedAddr())
		for _, line := range p.Log.Lines("waiting to join") {
			if strings.Contains(line, p.Gossip+": ") {
				t.Errorf("it complains of itself as a seed: %s", line)
			}
		}
		if err := p.CheckAlone(); err != nil {
			t.Error(err)
		}
	}

	late.Start(t) // it has no seeds, but the others find it
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.WaitForResult(t, "SELECT id FROM backends ORDER BY id", "sa-0\nsa-1", m.POPs...)
	for _, p := range []*harness.POP{a, b} {
		p.ExpectLog(t, `"level":"info"`, late.Node, "alive", "another POP changed its status")
		p.WaitFor(t, func() error {
			if w := p.Status(t).Waiting; w != "" {
				return fmt.Errorf("%s is in the mesh and waits for %q", p.Node, w)
			}
			return nil
		})
	}
}

// startWithOwnSeed: a POP whose only seed is its own address does not wait for it.
func startWithOwnSeed(t *testing.T) {
	needs.Declare(t)
	m := harness.PlanMesh(t, 2)
	m.POPs[0].SetEnv("EDGEPROXY_JOIN", m.SeedAddr())
	m.POPs[0].Seed(t, harness.StartBackends(t, "sa")...)
	began := time.Now()
	m.POPs[0].Start(t)
	if took := time.Since(began); took >= 5*time.Second {
		t.Errorf("it was ready after %s", took)
	}
	if w := m.POPs[0].Status(t).Waiting; w != "" {
		t.Errorf("it waits for %q", w)
	}
	m.POPs[1].Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	if err := m.POPs[0].Log.CheckLine("waiting to join"); err == nil {
		t.Error("it says that it waits for itself")
	}
}

// startWithRowsAndNoSeed: a POP that has rows serves clients and is ready after five seconds if no seed answers.
func startWithRowsAndNoSeed(t *testing.T) {
	needs.Declare(t)
	m := harness.PlanMesh(t, 2)
	full := m.POPs[1]
	full.Seed(t, harness.StartBackends(t, "sa")...)
	began := time.Now()
	full.Launch(t)
	full.WaitFor(t, func() error { return full.CheckNotReady("first exchange", m.SeedAddr()) })
	full.WaitFor(t, func() error { return full.CheckBackend("", "sa-1") })
	served := time.Since(began)
	full.WaitFor(t, full.CheckReady)
	ready := time.Since(began)
	t.Logf("with rows and nobody there: served after %s, ready after %s", served, ready)
	if served < 5*time.Second || ready > 15*time.Second {
		t.Errorf("with rows and nobody there it served after %s and was ready after %s, want 5 s", served, ready)
	}
}

// TestReadinessWithoutRows: a POP that has no rows and is to join a mesh is ready after its first exchange
// with the mesh, or after 30 seconds if no seed answers.
func TestReadinessWithoutRows(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 3)
	seed, full, empty := m.POPs[0], m.POPs[1], m.POPs[2]
	full.Seed(t, harness.StartBackends(t, "sa")...)
	full.Start(t)
	began := time.Now()
	empty.Launch(t)
	empty.WaitFor(t, func() error { return empty.CheckNotReady("first exchange") })
	for time.Since(began) < 7*time.Second {
		if err := empty.CheckNotReady("first exchange"); err != nil {
			t.Fatalf("%s after its start, empty and with nobody there: %v", time.Since(began), err)
		}
		<-time.After(50 * time.Millisecond)
	}
	if needs.Long() {
		harness.Eventually(t, 50*time.Second, empty.CheckReady)
		t.Logf("empty and with nobody there: ready after %s", time.Since(began))
		if d := time.Since(began); d < 25*time.Second {
			t.Errorf("ready after %s, want 30 s", d)
		}
		harness.StopAll(t, empty)
		empty.Launch(t)
	}
	seed.Start(t) // it has no seeds, so it does not wait
	empty.WaitFor(t, empty.CheckReady)
	empty.WaitFor(t, func() error { return empty.CheckBackend("", "sa-1") }) // the first exchange may have been with a POP that had no rows either
	harness.WaitForMesh(t, m.POPs...)
}

// TestMembers: "pop members" and "status" print JSON with the fields that
// scripts read. A member is shown as failed when it was killed, and as left
// after "pop leave".
func TestMembers(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3)
	m.AddRows(t, m.POPs[0], "a", "b")
	a, c := m.POPs[0], m.POPs[2]
	code, out, errs := a.Run(t, "pop", "members", "--json")
	var list []map[string]any
	if err := json.Unmarshal([]byte(out), &list); code != 0 || err != nil || len(list) != 3 {
		t.Fatalf("pop members --json: %d %q %q %v", code, out, errs, err)
	}
	byName := map[string]map[string]any{}
	for _, x := range list {
		harness.ExpectLines(t, "the keys of a member", strings.Join(harness.SortedKeys(x), "\n"), "addr", "name", "region", "rtt_ms", "status", "tags")
		byName[fmt.Sprint(x["name"])] = x
	}
	for _, p := range m.POPs {
		x := byName[p.Node]
		if x["status"] != "alive" || x["region"] != p.Setting("EDGEPROXY_REGION") || x["addr"] != p.Gossip {
			t.Errorf("%s is %v", p.Node, x)
		}
		_, port, _ := net.SplitHostPort(p.Sync)
		if tags, ok := x["tags"].(map[string]any); !ok || tags["region"] != x["region"] || tags["sync"] != port {
			t.Errorf("the tags of %s are %v", p.Node, x["tags"])
		}
	}
	code, out, errs = a.Run(t, "status", "--json")
	var st struct {
		Members []api.Member
		Records map[string]any
		Peers   []map[string]any
	}
	if err := json.Unmarshal([]byte(out), &st); code != 0 || err != nil || len(st.Members) != 3 || len(st.Peers) != 2 {
		t.Fatalf("status --json: %d %q %q %v", code, out, errs, err)
	}
	for _, key := range []string{"digest", "rows", "missing", "quarantined", "tombstones"} {
		if _, ok := st.Records[key]; !ok {
			t.Errorf("records lacks %s: %v", key, st.Records)
		}
	}
	if st.Records["rows"] != 2.0 {
		t.Errorf("records %v, want 2 rows", st.Records)
	}
	for _, x := range st.Peers {
		for _, key := range []string{"node", "connected", "lag_ms", "queued"} {
			if _, ok := x[key]; !ok {
				t.Errorf("a peer lacks %s: %v", key, x)
			}
		}
	}

	// Failed, alive again, left.
	c.Kill(t)
	waitForMember(t, c.Node, "failed", m.POPs[:2]...)
	c.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	if code, _, errs := a.Run(t, "pop", "forget", c.Node); code == 0 || !strings.Contains(errs, c.Node) {
		t.Errorf("forget one that lives: %d %q", code, errs)
	}
	if code, out, errs := c.Run(t, "pop", "leave"); code != 0 || !strings.Contains(out, "leaving") {
		t.Errorf("leave: %d %q %q", code, out, errs)
	}
	if code := c.Wait(t, harness.WaitTimeout); code != 0 {
		t.Errorf("after leave the process ended with %d", code)
	}
	waitForMember(t, c.Node, "left", m.POPs[:2]...)
	harness.WaitForMesh(t, m.POPs[:2]...)
	a.SQL(t, "DELETE FROM backends WHERE id='a'")
	c.Start(t) // a POP that left may come back
	harness.WaitForMesh(t, m.POPs...)
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// TestPOPLeavesAfterItsLastClient: while a POP drains after "pop leave", the others count its clients. It announces
// the leave however the drain ends.
func TestPOPLeavesAfterItsLastClient(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 3, "EDGEPROXY_DRAIN_SECS=600")
	stays, drained, aborted := m.POPs[0], m.POPs[1], m.POPs[2]
	stays.Seed(t, harness.StartBackend(t, "a", "sa").Row())
	m.Start(t)
	var clients []*harness.ClientConn
	for _, p := range m.POPs[1:] {
		p.WaitFor(t, func() error { return p.CheckBackend("", "a") })
		clients = append(clients, p.ConnectToBackend(t, ""))
		if code, _, errs := p.Run(t, "pop", "leave"); code != 0 {
			t.Fatalf("leave: %d %q", code, errs)
		}
		stays.WaitFor(t, func() error { return stays.CheckPOPState(p, "stopping") })
		if code, _, errs := stays.Run(t, "pop", "forget", p.Node); code == 0 || !strings.Contains(errs, "alive") {
			t.Errorf("forget a POP that drains: %d %q", code, errs)
		}
	}
	stays.WaitFor(t, func() error { return stays.CheckConnections("a", 2) })

	clients[0].Close()
	waitForMember(t, drained.Node, "left", stays)
	stays.WaitFor(t, func() error {
		_ = aborted.Cmd.Process.Signal(syscall.SIGTERM) // the second one aborts the drain; it fails when the POP has ended
		return stays.CheckMember(aborted.Node, "left")
	})
	for _, p := range m.POPs[1:] {
		if code := p.Wait(t, harness.WaitTimeout); code != 0 {
			t.Errorf("%s has ended with %d", p.Node, code)
		}
	}
}
