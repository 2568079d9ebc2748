//go:build slow

package networks

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startTunnelMesh starts three POPs with tunnels between them. The tunnels are in
// user space, so that the test needs no privileges.
func startTunnelMesh(t *testing.T) *harness.Mesh {
	t.Helper()
	m := harness.PlanMesh(t, 3, "EDGEPROXY_WG=netstack", "EDGEPROXY_DRAIN_SECS=1")
	for i, p := range m.POPs {
		host, _, err := net.SplitHostPort(p.Setting("EDGEPROXY_GOSSIP_ADDR"))
		if err != nil {
			t.Fatal(err)
		}
		if ln, err := net.ListenPacket("udp6", "[::1]:0"); i == 2 && err == nil { // so that packets use IPv4 and IPv6
			ln.Close()
			host = "::1"
		}
		port := strconv.Itoa(harness.FreeUDP(t))
		p.SetEnv("EDGEPROXY_WG_PORT", port)
		p.SetEnv("EDGEPROXY_WG_ENDPOINT", net.JoinHostPort(host, port))
	}
	m.Start(t)
	t.Cleanup(func() { // before the POPs end
		if t.Failed() {
			t.Log(harness.WGStates(m.POPs...))
		}
	})
	harness.WaitForResult(t, "SELECT count(*) FROM wg_pops WHERE public_key<>'' AND address<>''", "3", m.POPs...)
	return m
}

// TestOverlayClaims: a POP takes the overlay address that an operator writes
// into its row on that POP, unless another POP has the address. If the row is
// changed on another POP, the change does not spread. A POP that was killed has
// the same address and key after its restart.
func TestOverlayClaims(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := startTunnelMesh(t)
	a, b, c := m.POPs[0], m.POPs[1], m.POPs[2]
	has := func(p *harness.POP, want string, seenBy ...*harness.POP) {
		t.Helper()
		harness.WaitForResult(t, "SELECT address FROM wg_pops WHERE node='"+p.Node+"'", want, m.POPs...)
		harness.Eventually(t, harness.WaitTimeout, func() error {
			s, err := p.WG()
			if err != nil || len(s.Addresses) == 0 || s.Addresses[0].Addr().String() != want {
				return fmt.Errorf("%s has %v, want %s: %v", p.Node, s.Addresses, want, err)
			}
			for _, other := range seenBy {
				if s, err = other.WG(); err != nil {
					return err
				}
				if x, err := s.Peer(p.Node); err != nil || len(x.AllowedIPs) != 2 || x.AllowedIPs[0].String() != want+"/32" {
					return fmt.Errorf("%s has %v for %s, want %s: %v", other.Node, x.AllowedIPs, p.Node, want, err)
				}
			}
			return err
		})
	}
	a.SQL(t, "UPDATE wg_pops SET address='10.50.0.1' WHERE node='"+a.Node+"'")
	has(a, "10.50.0.1", b, c)

	// b cannot have the address of a. It takes another one, and a keeps its own.
	b.SQL(t, "UPDATE wg_pops SET address='10.50.0.1', claimed_ms=claimed_ms+1000 WHERE node='"+b.Node+"'")
	b.ExpectLog(t, "of POP "+a.Node)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		got, err := c.Query("SELECT address FROM wg_pops WHERE node='" + b.Node + "'")
		if got = strings.TrimSpace(got); err != nil || got == "10.50.0.1" || got == "" {
			return fmt.Errorf("%s has %q: %v", b.Node, got, err)
		}
		return nil
	})
	has(a, "10.50.0.1", b, c)

	// A change of a's row on c stays on c. The other POPs keep what a has
	// written.
	key := strings.TrimSpace(a.MustRun(t, "wg", "status", "--json"))
	c.SQL(t, "UPDATE wg_pops SET public_key=(SELECT public_key FROM wg_pops WHERE node='"+b.Node+"') WHERE node='"+a.Node+"'")
	c.SQL(t, harness.InsertSQL(harness.BackendRow("later", "sa", harness.RefusingAddr(t)))) // when b has this row, it would have the change, too
	harness.WaitForResult(t, "SELECT count(*) FROM backends", "1", m.POPs...)
	own, err := b.Query("SELECT count(*) FROM wg_pops WHERE node='" + a.Node + "' AND instr('" + strings.ReplaceAll(key, "'", "") + "', public_key)>0")
	if err != nil || strings.TrimSpace(own) != "1" {
		t.Errorf("%s has another key for %s: %q %v", b.Node, a.Node, own, err)
	}

	before, _ := a.WG()
	a.Kill(t)
	a.Start(t)
	has(a, "10.50.0.1", b) // but not by c, which has the wrong key for a
	if after, err := a.WG(); err != nil || after.PublicKey != before.PublicKey {
		t.Errorf("after kill -9 the key is %s, was %s: %v", after.PublicKey, before.PublicKey, err)
	}
}
