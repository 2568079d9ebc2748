package networks

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

func mustIP(t *testing.T, namespace string, commands ...string) {
	t.Helper()
	for _, c := range commands {
		if err := harness.IP(append([]string{"-n", namespace}, strings.Fields(c)...)...); err != nil {
			t.Fatal(err)
		}
	}
}

// TestNewAddress: a POP that has guessed its address follows the machine, here that of the only seed.
func TestNewAddress(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Root)
	m, net := harness.PlanNetMesh(t, 2)
	seed, next := m.POPs[0], net.Subnet+".99"
	seed.SetEnv("EDGEPROXY_GOSSIP_ADDR", "0.0.0.0:7946")
	seed.SetEnv("EDGEPROXY_SYNC_ADDR", "0.0.0.0:7947")
	m.Start(t)
	mustIP(t, seed.Netns, "addr flush dev eth0", "addr add "+next+"/24 dev eth0")
	harness.Eventually(t, harness.TimeLimit(t, 40*time.Second), func() error {
		all := m.POPs[1].Status(t).Members
		if !slices.ContainsFunc(all, func(m api.Member) bool { return m.Addr == next+":7946" && m.Status == "alive" }) {
			return fmt.Errorf("members: %v", all)
		}
		return nil
	})
	mustIP(t, seed.Netns, "addr add "+net.Addr(0)+"/24 dev eth0") // for its API
	m.WriteRows(t, "moved")
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
}

// TestPeerOfOtherFamily: a POP without IPv6 names the POP that advertises an IPv6 address.
func TestPeerOfOtherFamily(t *testing.T) {
	needs.Declare(t, needs.Root)
	m, _ := harness.PlanNetMesh(t, 2)
	m.POPs[1].SetEnv("EDGEPROXY_ADVERTISE_ADDR", "2001:db8:7::2")
	harness.StartAll(t, m.POPs...)
	harness.WaitForWarning(t, m.POPs[0], true, "no IPv6 route", "2001:db8:7::2")
	mustIP(t, m.POPs[0].Netns, "addr add 2001:db8:7::1/64 dev eth0 nodad")
	harness.WaitForWarning(t, m.POPs[0], false, "no IPv6 route")
}
