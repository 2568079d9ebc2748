package clustertests

import (
	"errors"
	"fmt"
	"net"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestSerfAgent: an agent of Debian's package serf joins with the cluster key,
// and sees the POPs and their tags. The POPs have it as a member, but do not
// replicate with it.
func TestSerfAgent(t *testing.T) {
	t.Parallel()
	path, err := exec.LookPath("serf")
	if err != nil {
		if harness.IsKindEnabled("long") {
			t.Fatal("serf is not installed: apt-get install serf")
		}
		t.Skip("serf is not installed; EDGEPROXY_TEST=long insists on it")
	}
	m := harness.NewMesh(t, 2)
	m.POPs[0].SQL(t, harness.InsertSQL(harness.BackendRow("ours", "sa", harness.RefusingAddr(t))))
	bind, rpc := harness.OwnAddrs(t)
	agent, log := exec.Command(path, "agent", "-node=debian", "-bind="+bind, "-rpc-addr="+rpc, "-encrypt="+m.Key, "-join="+m.SeedAddr(), "-tag=role=web"), &harness.LogBuffer{}
	agent.Stdout, agent.Stderr = log, log
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = agent.Wait()
	}()
	t.Cleanup(func() {
		_ = agent.Process.Kill()
		<-done
		if t.Failed() {
			t.Logf("serf agent:\n%s", log)
		}
	})

	seen := func() error {
		out, err := exec.Command(path, "members", "-rpc-addr="+rpc).CombinedOutput()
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
	}
	began := time.Now()
	harness.Eventually(t, harness.WaitTimeout, seen)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		return errors.Join(m.POPs[0].CheckMember("debian", "alive"), m.POPs[1].CheckMember("debian", "alive"))
	})
	t.Logf("serf agent and POPs know each other after %s", time.Since(began))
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
	next := harness.NewKey()
	if err := m.POPs[0].RunCommand("keys", "add", next); err != nil {
		t.Error(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		for _, p := range m.POPs {
			if keys, err := p.ClusterKeys(); err != nil || len(keys) != 2 {
				return fmt.Errorf("%s has keys %+v, %v", p.Node, keys, err)
			}
		}
		return nil
	})

	if out, err := exec.Command(path, "leave", "-rpc-addr="+rpc).CombinedOutput(); err != nil {
		t.Errorf("serf leave: %v: %s", err, out)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return m.POPs[0].CheckMember("debian", "left") })
	for _, p := range m.POPs {
		if lines := regexp.MustCompile(`(?m)^.*(panic|"level":"error").*$`).FindAllString(p.Log.String(), 3); lines != nil {
			t.Errorf("%s complains: %q", p.Node, lines)
		}
	}
}
