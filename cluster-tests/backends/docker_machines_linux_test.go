package backends

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestTwoDockerMachines: two machines have a POP, an agent and a Docker engine each. Their containers have the
// same address and no published port, and both serve the clients of both POPs.
func TestTwoDockerMachines(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Docker)
	image := t.TempDir()
	harness.BuildStatic(t, image, "mock-backend")
	harness.MustRunTool(t, "tar", "-C", image, "-cf", image+"/image.tar", "mock-backend")
	m, _ := harness.NewNetMesh(t, 2)
	engines := map[*harness.POP]string{}
	for _, p := range m.POPs {
		host, region := startEngine(t, p.Netns), p.Setting("EDGEPROXY_REGION")
		engines[p] = host
		startIn(t, p.Netns, "env", "DOCKER_HOST="+host, "EDGEPROXY_API_TOKEN="+p.Token, harness.Binary, "agent", "--docker", "--id", region, "--pop", p.API)
		harness.MustRunTool(t, "docker", "-H", host, "import", image+"/image.tar", "app")
		harness.MustRunTool(t, "docker", "-H", host, "run", "-d", "--expose", "3000", "--label", "edgeproxy.app=myapp", "app", "/mock-backend", "-tcp", "-port", "3000", "-id", "at-"+region)
		t.Cleanup(func() {
			harness.MustRunTool(t, "sh", "-c", "docker -H "+host+" ps -q | xargs docker -H "+host+" rm -f")
		})
	}
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if st := p.Status(t); st.Backends.Up != 2 {
				return fmt.Errorf("%s has the backends %+v", p.Node, st.Backends)
			}
			return nil
		})
	}
	for id, b := range m.POPs[0].Backends(t) {
		if b.Addr != "172.17.0.2:3000" {
			t.Errorf("%s is at %s", id, b.Addr)
		}
		other := map[string]string{"sa": "at-us", "us": "at-sa"}[b.Region]
		harness.MustRunTool(t, "env", "EDGEPROXY_API_TOKEN="+m.POPs[0].Token, harness.Binary, "backend", "drain", id, "--api", m.POPs[0].API)
		waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckBackend("", other) })
		harness.MustRunTool(t, "env", "EDGEPROXY_API_TOKEN="+m.POPs[0].Token, harness.Binary, "backend", "enable", id, "--api", m.POPs[0].API)
	}
	t.Run("a container sleeps", func(t *testing.T) { runSleepGuide(t, m.POPs[0], m.POPs[1], engines[m.POPs[1]]) })
}

// startEngine starts a Docker engine in the network namespace of a POP, and returns its DOCKER_HOST. Its bridges stay
// there, and it sets no firewall rules. With its own /run and /etc/docker, it shares no containerd, settings or key
// with other engines.
func startEngine(t *testing.T, netns string) string {
	dir := t.TempDir()
	host := "unix://" + filepath.Join(dir, "sock")
	startIn(t, netns, "unshare", "--mount", "sh", "-c", "mount -t tmpfs none /run && mkdir -p /etc/docker && mount -t tmpfs none /etc/docker && exec dockerd "+
		"--bip 172.17.0.1/16 --iptables=false --storage-driver vfs --data-root "+dir+"/data -H "+host)
	harness.Eventually(t, harness.WaitTimeout, func() error { _, err := harness.Docker("-H", host, "version"); return err })
	return host
}

// startIn runs a program in a network namespace until the test ends.
func startIn(t *testing.T, netns string, args ...string) {
	cmd, log := exec.Command("nsenter", append([]string{"--net=/run/netns/" + netns}, args...)...), &harness.LogBuffer{}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = log, log, harness.WaitTimeout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // Wait reports an earlier end
		if err := cmd.Wait(); err != nil || t.Failed() {
			t.Errorf("%s: %v\n%s", args, err, log.Digest())
		}
	})
}
