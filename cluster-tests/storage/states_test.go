package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// checkState returns an error unless the view and "backend list" have this state, and the view this value of healthy.
func checkState(t *testing.T, p *harness.POP, id, state string, healthy int) error {
	t.Helper()
	if err := p.CheckQuery(t, "SELECT state, healthy FROM mesh_backends WHERE id = '"+id+"'", fmt.Sprintf("%s|%d", state, healthy)); err != nil {
		return fmt.Errorf("at %s: %w", p.Node, err)
	}
	_, out, warnings := p.Run(t, "backend", "list", "--json")
	var list []api.Backend
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return err
	}
	for _, b := range list {
		if b.ID == id && b.State != state {
			return fmt.Errorf("at %s, %s is %s in SQL and %s in the list", p.Node, id, state, b.State)
		} else if b.ID == id {
			return nil
		}
	}
	if isIgnored := state == "invalid" || state == "loop"; !isIgnored || !strings.Contains(warnings, id[:min(len(id), 30)]) {
		return fmt.Errorf("at %s, %s is %s in SQL and not in the list, which warns: %s", p.Node, id, state, warnings)
	}
	return nil
}

func waitForState(t *testing.T, pops []*harness.POP, id, state string, healthy int) {
	t.Helper()
	for _, p := range pops {
		harness.Eventually(t, harness.WaitTimeout, func() error { return checkState(t, p, id, state, healthy) })
	}
}

// TestStatesInSQL: mesh_backends agrees with "backend list" about the states that follow from rows, checks and heartbeats.
func TestStatesInSQL(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s timeout=30s")
	p, both, third := m.POPs[0], m.POPs[:2], m.POPs[2]
	working, closed := harness.StartBackend(t, "up", "sa").Row().Addr, harness.RefusingAddr(t)
	add := func(id string, addr netip.AddrPort, flags string) {
		harness.MustRunAt(t, p, "backend add %s --region sa --addr %s %s", id, addr, flags)
	}
	longID := strings.Repeat("long", 30) // warnings shorten it
	for _, id := range []string{"up", "draining", "deleted", "disabled", "bad-option", longID} {
		add(id, working, "--app web")
	}
	add("down", closed, "--app web")
	add("draining-down", closed, "--app web")
	add("behind-third", working, "--app web --pop "+third.Node)
	p.MustRun(t, "service", "add", "db", "--private", "--checks", "primary")
	add("primary", working, "--app db")
	add("second-primary", harness.StartBackend(t, "second", "sa").Row().Addr, "--app db")
	p.SQL(t, harness.InsertSQL(harness.BackendRow("loop", "sa", netip.MustParseAddrPort(p.Listen)))+`
		REPLACE INTO backend_options (id, draining) VALUES ('draining', 1), ('draining-down', 1);
		INSERT INTO options VALUES ('backends/bad-option/restrict_unknown', 'on');
		UPDATE backends SET deleted = 1 WHERE id = 'deleted';
		UPDATE backends SET healthy = 0 WHERE id = 'disabled';
		UPDATE backends SET port = 0 WHERE id = '`+longID+"'")

	for _, want := range []struct {
		id, state string
		healthy   int
	}{
		{"up", "up", 1},
		{"behind-third", "up", 1},
		{"down", "down", 0},
		{"draining", "draining", 1},
		{"draining-down", "draining", 0},
		{"deleted", "deleted", 1},
		{"disabled", "unhealthy", 0},
		{"second-primary", "ambiguous", 1},
		{"loop", "loop", 0},
		{"bad-option", "invalid", 0},
		{longID, "invalid", 0},
	} {
		waitForState(t, both, want.id, want.state, want.healthy)
	}
	p.SQL(t, fmt.Sprintf("UPDATE backends SET port = %d WHERE port = 0", working.Port()))
	waitForState(t, both, longID, "up", 1)
	if needs.Root.IsMet() { // the package then has its own network, where no resolver answers
		p.SQL(t, "UPDATE backends SET wg_ip = 'typo.invalid' WHERE id = 'down'; DELETE FROM backend_pops WHERE id = 'down'")
		waitForState(t, both, "down", "unresolved", 0)
	}
	third.Kill(t)
	waitForState(t, both, "behind-third", "down", 0)

	p.Stop(t)
	harness.WaitForResult(t, "SELECT count(state) FROM mesh_backends", "0", p)
	p.Start(t)
	waitForState(t, both, "behind-third", "down", 0)
	waitForState(t, both, "bad-option", "invalid", 0)
}

// TestStatesOfAgentsInSQL: these backends pass their checks, and are not healthy.
func TestStatesOfAgentsInSQL(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.AllowLoopback, harness.LongTTL)
	p := m.POPs[0]
	p.Register(t, harness.StartBackend(t, "failing", "sa"), `,"failing":"disk full"`)
	p.Register(t, harness.StartBackend(t, "expired", "sa"), "")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		p.SendHeartbeat(t, "failing", `{"failing":"disk full"}`, http.StatusOK)
		return errors.Join(checkState(t, p, "failing", "failing", 0), checkState(t, m.POPs[1], "failing", "failing", 0))
	})
	waitForState(t, m.POPs, "expired", "expired", 0)
}

// TestStatesFromClientsInSQL has the states that a POP learns from its clients, without a health check.
func TestStatesFromClientsInSQL(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, harness.NoHealthChecks, harness.NoAffinity, harness.LongConnectTimeout)
	p := m.POPs[0]
	p.SQL(t, harness.InsertSQL(harness.StartBackend(t, "a", "sa").Row())+"UPDATE backends SET hard_limit = 1")
	waitForState(t, m.POPs, "a", "up", 1) // a POP reads an edit shortly after its commit
	client := p.ConnectToBackend(t, "")
	waitForState(t, m.POPs, "a", "full", 1)
	client.Close()
	p.SQL(t, "UPDATE backends SET hard_limit = 0")

	for state, addr := range map[string]netip.AddrPort{
		"ejected":        harness.RefusingAddr(t),
		"hangs up early": harness.StartHandler(t, func(*net.TCPConn) {}),
	} {
		id := strings.Fields(state)[0]
		p.SQL(t, "DELETE FROM backends WHERE id <> 'a';"+harness.InsertSQL(harness.BackendRow(id, "sa", addr)))
		for _, p := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if c, err := p.DialBackend(""); err == nil {
					t.Cleanup(func() { c.Close() }) // an early end stands out only beside connections that last
				}
				return checkState(t, p, id, state, 0)
			})
		}
	}
}
