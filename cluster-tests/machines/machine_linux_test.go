//go:build slow

package machines

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// machine is a container with systemd as its first process.
type machine struct {
	t    *testing.T
	id   string
	addr string
}

// unusedUnits are the units of Debian that a machine does not start, to save CPU time.
var unusedUnits = []string{"timers.target", "getty.target", "systemd-logind.service", "e2scrub_reap.service"}

// startMachine boots a machine that has the packages and mock-backend in /mnt.
func startMachine(t *testing.T, image, network, name string) *machine {
	t.Helper()
	needs.CountPOP(t)
	needs.CountPOP(t) // the rest of the machine weighs as much
	args := []string{"run", "-d", "--name", network + "-" + name, "--hostname", name, "--network", network, "-e", "container=docker",
		"--cap-add", "SYS_ADMIN", "--cap-add", "NET_ADMIN", "--security-opt", "seccomp=unconfined", "--cgroupns=private",
		"--tmpfs", "/run", "--tmpfs", "/run/lock", "--tmpfs", "/tmp", "--tmpfs", "/var/log/journal",
		"-v", sharedFiles(t) + ":/mnt:ro", image, "/lib/systemd/systemd"}
	for _, unit := range unusedUnits {
		args = append(args, "systemd.mask="+unit)
	}
	id := mustDocker(t, args...)
	m := &machine{t: t, id: id}
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := m.try("journalctl -u edgeproxy -n 30 -o cat --no-pager")
			t.Logf("%s: %s", name, log)
		}
		_, _ = harness.Docker("rm", "-f", "-v", id)
	})
	m.addr = m.run("until systemctl is-system-running --wait | grep -qxE 'running|degraded'; do sleep 0.5; done; hostname -I")
	return m
}

func mustDocker(t *testing.T, args ...string) string {
	t.Helper()
	out, err := harness.Docker(args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (m *machine) try(script string) (string, error) {
	return harness.Docker("exec", m.id, "sh", "-c", script)
}

func (m *machine) run(script string) string {
	m.t.Helper()
	return mustDocker(m.t, "exec", m.id, "sh", "-c", script)
}

// waitFor repeats a script until it succeeds.
func (m *machine) waitFor(script string) {
	m.t.Helper()
	harness.Eventually(m.t, harness.WaitTimeout, func() error { _, err := m.try(script); return err })
}

// configure replaces a setting in the file of the package.
func (m *machine) configure(key, value string) {
	m.run(fmt.Sprintf(`cd /etc/edgeproxy && sed -i '/^%[1]s:/d' edgeproxy.yaml && echo '%[1]s: %[2]q' >>edgeproxy.yaml`, key, value))
}

// startListener runs a command in the background, and waits until it listens at a TCP port.
func (m *machine) startListener(port int, command string) {
	m.t.Helper()
	m.run(fmt.Sprintf("setsid %s >/dev/null 2>&1 & until ss -Hltn sport = :%d | grep -q .; do sleep 0.2; done", command, port))
}

// startDockerAgent starts the package's agent, and a stand-in for Docker whose only container is the web server.
func (m *machine) startDockerAgent() {
	m.t.Helper()
	const container = `{"Id":"0123abcd","Name":"/web","State":{"Status":"running"},"Config":{"Labels":{"edgeproxy.app":"shop","edgeproxy.port":"3000"}},` +
		`"NetworkSettings":{"Networks":{"host":{}}}}`
	const answer = `read method path version; sed -n "/^.$/q"; printf "HTTP/1.0 200 OK\r\n\r\n"; case $path in
		*/events*) exec cat >/dev/null ;; */containers/json*) echo "[$0]" ;; */networks) echo [] ;; *) echo "$0" ;; esac`
	m.run(`setsid systemd-socket-activate --listen /run/docker.sock --accept --inetd sh -c '` + answer + `' '` + container + `' >/dev/null 2>&1 &`)
	m.run("edgeproxy service add shop --listen :8001 --mode tcp --http && systemctl start edgeproxy-docker")
	m.waitFor("curl -fs localhost:8001")
}

// startMachines starts two machines with a web server at port 3000. gateway is this machine's address in their network.
func startMachines(t *testing.T) (eu, us *machine, gateway string) {
	t.Helper()
	network, gateway := createNetwork(t)
	eu, us = startMachine(t, needs.MachineImage, network, "eu1"), startMachine(t, needs.MachineImage, network, "us1")
	for _, m := range []*machine{eu, us} {
		m.startListener(3000, "/mnt/mock-backend -id web-$(hostname) -region x -port 3000 -addr "+m.addr)
	}
	return eu, us, gateway
}

func createNetwork(t *testing.T) (network, gateway string) {
	t.Helper()
	network = fmt.Sprintf("edgeproxy-test-%d-%s", os.Getpid(), filepath.Base(t.Name()))
	mustDocker(t, "network", "create", "--internal", network)
	t.Cleanup(func() { _, _ = harness.Docker("network", "rm", network) })
	return network, mustDocker(t, "network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", network)
}

var sharedFilesOnce sync.Once

// sharedFiles returns the directory that all machines mount. It has the packages and mock-backend.
func sharedFiles(t *testing.T) string {
	t.Helper()
	dir, packages := harness.Binary+"-machines", builtPackages(t)
	sharedFilesOnce.Do(func() {
		const script = `mkdir "$0"; cd "$0"; cp "$@" .; chmod -R a+rX .`
		harness.MustRunTool(t, "sh", "-ec", script, dir, packages[0], packages[1])
		harness.BuildStatic(t, dir, "mock-backend")
	})
	return dir
}

func builtPackages(t *testing.T) []string {
	t.Helper()
	packages, _ := filepath.Glob(filepath.Join(harness.RepoRoot, "dist/edgeproxy_2.0.[01]_amd64.deb")) // the pattern is valid
	if len(packages) != 2 {
		t.Fatalf("found the packages %q; .ci/prepare makes two versions", packages)
	}
	return packages
}

// networkOf returns the path of a container's network namespace.
func networkOf(t *testing.T, container string) string {
	t.Helper()
	return "/proc/" + mustDocker(t, "inspect", "-f", "{{.State.Pid}}", container) + "/ns/net"
}

// enterNetwork moves the goroutine into a network namespace.
func enterNetwork(t *testing.T, path string) (leave func()) {
	runtime.LockOSThread()
	back, err := harness.EnterNamespace("/proc/thread-self/ns/net", path)
	if err != nil {
		t.Error(err)
		runtime.Goexit()
	}
	return func() { back(); runtime.UnlockOSThread() }
}
