package replication

import (
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSerfAgent: an agent of Debian's package serf joins with the cluster key,
// and sees the POPs and their tags. The POPs have it as a member, but do not
// replicate with it.
func TestSerfAgent(t *testing.T) {
	needs.Declare(t, needs.Debian("serf"))
	m := harness.NewMesh(t, 2)
	m.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow("ours", "sa", harness.RefusingAddr(t))))
	bind, rpc := harness.OwnAddrs(t)
	harness.StartServer(t, exec.Command("serf", "agent", "-node=debian", "-bind="+bind, "-rpc-addr="+rpc,
		"-encrypt="+m.Key, "-join="+m.SeedAddr(), "-tag=role=web"))

	harness.Eventually(t, harness.WaitTimeout, func() error {
		out, err := exec.Command("serf", "members", "-rpc-addr="+rpc).CombinedOutput()
		if err != nil {
			return fmt.Errorf("serf members: %w: %s", err, out)
		}
		for _, p := range m.POPs {
			_, port, _ := net.SplitHostPort(p.Sync)
			words := []string{p.Node + " ", p.Gossip + " ", "alive", "role=edgeproxy", "region=" + p.Setting("EDGEPROXY_REGION"), "sync=" + port}
			if len(harness.LinesWith(string(out), words...)) != 1 {
				return fmt.Errorf("serf members has no line with %q:\n%s", words, out)
			}
		}
		if lines := harness.LinesWith(string(out), "alive"); len(lines) != 3 {
			return fmt.Errorf("serf members lists %q", lines)
		}
		return nil
	})
	waitForMember(t, "debian", "alive", m.POPs...)
	for _, p := range m.POPs {
		for _, peer := range p.Status(t).Peers {
			if peer.Node == "debian" {
				t.Errorf("%s wants records of it: %+v", p.Node, peer)
			}
		}
	}
	harness.WaitForEqualRows(t, harness.ConvergeTimeout, m.POPs...)
	harness.CheckReplication(t, "beside", m.POPs...)
	// A new key does not have to wait for a member that is no POP.
	m.POPs[0].MustRun(t, "keys", "add", harness.NewKey())
	harness.Eventually(t, harness.WaitTimeout, func() error {
		for _, p := range m.POPs {
			if keys, err := p.ClusterKeys(); err != nil || len(keys) != 2 {
				return fmt.Errorf("%s has keys %+v, %v", p.Node, keys, err)
			}
		}
		return nil
	})

	if out, err := exec.Command("serf", "leave", "-rpc-addr="+rpc).CombinedOutput(); err != nil {
		t.Errorf("serf leave: %v: %s", err, out)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return m.POPs[0].CheckMember("debian", "left") })
	for _, p := range m.POPs {
		if lines := regexp.MustCompile(`(?m)^.*(panic|"level":"error").*$`).FindAllString(p.Log.String(), 3); lines != nil {
			t.Errorf("%s complains: %q", p.Node, lines)
		}
	}
}
