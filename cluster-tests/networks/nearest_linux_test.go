//go:build slow

package networks

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// coasts starts POPs in namespaces, each with a backend of its own name on loopback. A POP is given as name and region. The
// first two are 70 ms apart. A third is 10 ms from the second.
func coasts(t *testing.T, pops ...[2]string) []*harness.POP {
	s, m := harness.NewNamespaces(t, harness.SeedOf(t), false), harness.PlanMesh(t, len(pops), harness.LongConnectTimeout)
	for i, p := range m.POPs {
		s.Place(p)
		p.SetEnv("EDGEPROXY_NODE_ID", pops[i][0])
		p.SetEnv("EDGEPROXY_REGION", pops[i][1])
	}
	s.SetRoundTrip(0, 1, 70*time.Millisecond)
	s.SetRoundTrip(0, 2, 70*time.Millisecond)
	s.SetRoundTrip(1, 2, 10*time.Millisecond)
	m.Start(t)
	for _, p := range m.POPs {
		startLocalApp(t, p, p.Node)
		p.MustRun(t, "backend", "add", p.Node, "--app", "myapp", "--addr", "127.0.0.1:3000", "--soft", "10")
	}
	return m.POPs
}

// american returns the address of the i-th client in the US.
func american(i int) string { return fmt.Sprintf("73.5.%d.%d", 1+i/250, 1+i%250) }

// waitForExplanation waits until the POP's explanation for an American client matches the pattern.
func waitForExplanation(t *testing.T, p *harness.POP, pattern string) {
	t.Helper()
	harness.Eventually(t, 2*harness.WaitTimeout, func() error { // a POP takes 30 s to correct a round trip
		if _, out, _ := p.Run(t, "explain", "73.5.200.1"); !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("want %s in\n%s", pattern, out)
		}
		return nil
	})
}

// servedLocally returns how many of n new clients get the POP's own backend.
func servedLocally(t *testing.T, p *harness.POP, n int) (local int) {
	for i := range n {
		if p.BackendFor(t, american(i)) == p.Node {
			local++
		}
	}
	return local
}

// TestTwoCoasts begins with two POPs in one region, and follows the advice of status. Then each serves its clients itself, also
// those that were bound to the other coast.
func TestTwoCoasts(t *testing.T) {
	needs.Declare(t, needs.Root)
	pops := coasts(t, [2]string{"east", "us"}, [2]string{"west", "us"})
	east, west := pops[0], pops[1]
	harness.WaitForStateOnAll(t, harness.WaitTimeout, pops, "east", "up") // the advice names the backends
	harness.WaitForStateOnAll(t, harness.WaitTimeout, pops, "west", "up")
	var advice string
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if _, advice, _ = west.Run(t, "status"); !strings.Contains(advice, "POPs west and east are both in region us, but ") {
			return fmt.Errorf("status says %s", advice)
		}
		return nil
	})
	t.Logf("%sin one region, %d of 100 clients stay in the west", advice, servedLocally(t, west, 100))
	for _, command := range harness.LinesWith(advice, "edgeproxy backend set") {
		west.MustRun(t, strings.Fields(command)[1:]...)
	}
	for _, p := range pops {
		region := regexp.MustCompile(`region: ([a-z-]+)/.*# on ` + p.Node).FindStringSubmatch(advice)[1]
		p.Stop(t)
		p.SetEnv("EDGEPROXY_REGION", region)
		p.Start(t)
	}
	waitForExplanation(t, west, `west +us-west +0 +0 ms .*\neast +us-east +0 +[789]0 ms `)
	waitForExplanation(t, east, `east +us-east +0 +0 ms .*\nwest +us-west +0 +[789]0 ms `)
	for _, p := range pops {
		local := servedLocally(t, p, 500)
		if t.Logf("%d of 500 clients stay in the %s", local, p.Node); local < 495 {
			t.Error("want 99 %")
		}
		if st, _ := harness.GetJSON[api.Status](p, "status"); strings.Contains(fmt.Sprint(st.Warnings), "apart") {
			t.Error(st.Warnings)
		}
	}
}

// TestNearCoastAgainstHAProxy compares the time to the first byte with that of HAProxy, which has the far POP as a backup.
func TestNearCoastAgainstHAProxy(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("haproxy"), needs.Quiet)
	pops := coasts(t, [2]string{"east", "us-east"}, [2]string{"west", "us-west"})
	far, near := pops[0], pops[1]
	waitForExplanation(t, near, `west +us-west +0 +0 ms .*\neast +us-east `)
	addr, file := strings.Replace(near.Listen, ":8080", ":8081", 1), filepath.Join(t.TempDir(), "haproxy.cfg")
	text := "listen web\n bind " + addr + " accept-proxy\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n server near 127.0.0.1:3000\n server far " + far.Listen + " backup\n"
	harness.Overwrite(t, file, []byte(text))
	harness.StartServer(t, exec.Command("ip", "netns", "exec", near.Netns, "haproxy", "-db", "-f", file))
	harness.WaitForListener(t, addr)
	var times [2][]time.Duration
	for i := range 400 {
		start := time.Now()
		c := [...]*harness.POP{near, harness.ClientsOf(addr)}[i%2].ConnectToBackend(t, american(1000+i))
		times[i%2] = append(times[i%2], time.Since(start))
		c.Close()
	}
	own, haproxy := harness.Median(times[0]), harness.Median(times[1])
	if t.Logf("first byte after %s, with HAProxy after %s", own, haproxy); own > haproxy+time.Millisecond {
		t.Error("want at most 1 ms more")
	}
}

// TestFullCoastOverflows: beyond its soft limit a region gives clients to a sibling 10 ms away, and none to one 70 ms away.
func TestFullCoastOverflows(t *testing.T) {
	needs.Declare(t, needs.Root)
	west := coasts(t, [2]string{"east", "us-1"}, [2]string{"west", "us-2"}, [2]string{"near", "us-3"})[1]
	waitForExplanation(t, west, `near +us-3 +0 +[123]0 ms .*\neast +us-1 +0 +[789]0 ms `)
	served := map[string]int{}
	for i := range 40 {
		served[west.ConnectToBackend(t, american(i)).Backend]++
	}
	if served["west"] != 30 || served["near"] != 10 {
		t.Errorf("%v, want 30 in the west and 10 near it", served)
	}
}
