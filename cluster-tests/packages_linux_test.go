package clustertests

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// machineImage is Debian with systemd; .ci/suites.sh makes it.
const machineImage = "edgeproxy-test-machine"

// machine is a container with systemd as its first process.
type machine struct {
	t    *testing.T
	id   string
	addr string
}

func startMachine(t *testing.T, network, name string, files ...string) *machine {
	t.Helper()
	return startMachineFrom(t, machineImage, network, name, files...)
}

func startMachineFrom(t *testing.T, image, network, name string, files ...string) *machine {
	t.Helper()
	id, err := harness.Docker("run", "-d", "--name", network+"-"+name, "--hostname", name, "--network", network, "--cap-add", "SYS_ADMIN", "--cap-add", "NET_ADMIN",
		"--security-opt", "seccomp=unconfined", "--cgroupns=private", "--tmpfs", "/run", "--tmpfs", "/run/lock", "--tmpfs", "/tmp", "-e", "container=docker",
		image, "/lib/systemd/systemd")
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{t: t, id: id}
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := m.try("journalctl -u edgeproxy -n 30 -o cat --no-pager")
			t.Logf("%s: %s", name, log)
		}
		_, _ = harness.Docker("rm", "-f", "-v", id)
	})
	harness.Eventually(t, startupTimeout, func() error {
		if out, _ := m.try("systemctl is-system-running"); out != "running" && out != "degraded" {
			return fmt.Errorf("%s is %s", name, out)
		}
		return nil
	})
	for _, f := range files {
		if _, err := harness.Docker("cp", f, id+":/root/"); err != nil {
			t.Fatal(err)
		}
	}
	m.addr = m.run("hostname -I")
	return m
}

func (m *machine) try(script string) (string, error) {
	return harness.Docker("exec", m.id, "sh", "-c", script)
}

func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatal(err)
	}
	return out
}

// startServer starts a web server at port 3000.
func (m *machine) startServer() {
	m.t.Helper()
	m.run("setsid /root/mock-backend -id web-$(hostname) -region x -addr " + m.addr + " -port 3000 >/dev/null 2>&1 &")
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
	harness.Eventually(m.t, harness.WaitTimeout, func() error { _, err := m.try("curl -fs localhost:8001"); return err })
}

// startMachines starts two machines with the packages and a server in /root. gateway is this machine's
// address in their network.
func startMachines(t *testing.T) (eu, us *machine, gateway string) {
	t.Helper()
	network, gateway, files := prepareMachines(t)
	return startMachine(t, network, "eu1", files...), startMachine(t, network, "us1", files...), gateway
}

// prepareMachines creates a network for machines, and returns the files that they need: the packages and a server.
func prepareMachines(t *testing.T) (network, gateway string, files []string) {
	t.Helper()
	packages, err := filepath.Glob(filepath.Join(harness.RepoRoot, "dist/edgeproxy_1.0.*_amd64.deb"))
	if err != nil || len(packages) != 2 {
		t.Fatalf("found the packages %q, %v; .ci/suites.sh makes two versions", packages, err)
	}
	server := filepath.Join(t.TempDir(), "mock-backend")
	build := exec.Command("go", "build", "-o", server, "./cmd/mock-backend")
	build.Dir, build.Env = harness.RepoRoot, append(build.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	network = "edgeproxy-test-" + filepath.Base(t.Name()) // guides run side by side
	if _, err := harness.Docker("network", "create", "--internal", network); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = harness.Docker("network", "rm", network) })
	gateway, err = harness.Docker("network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", network)
	if err != nil {
		t.Fatal(err)
	}
	return network, gateway, append(packages, server)
}

// TestPackages checks the package on two machines: install, init and join of a private mesh,
// traffic, an upgrade under load, removal.
func TestPackages(t *testing.T) {
	harness.SkipUnlessEnabled(t, "packages")
	eu, us, _ := startMachines(t)

	for _, m := range []*machine{eu, us} {
		if out := m.run("dpkg -i /root/edgeproxy_1.0.0_amd64.deb"); !strings.Contains(out, "edgeproxy init") {
			t.Errorf("the package does not say what comes next: %s", out)
		}
		if out, _ := m.try("systemctl is-active edgeproxy"); out != "inactive" {
			t.Errorf("before it is configured the service is %s", out)
		}
		m.run("grep -x tcp_bbr /usr/lib/modules-load.d/edgeproxy.conf")
	}
	token := regexp.MustCompile(`EPX2-\S+`).FindString(eu.run("edgeproxy init --secure --region eu"))
	us.run("edgeproxy join --region us " + token)
	us.run("edgeproxy join --region us " + token) // as a playbook does
	eu.run("edgeproxy service add web --listen :8000")
	eu.startServer()
	us.startServer()
	us.run("cd / && edgeproxy backend add web-eu --app web --region eu --addr " + eu.addr + ":3000 && edgeproxy backend add web-us --app web --region us --addr " + us.addr + ":3000")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if out := eu.run("edgeproxy status"); !strings.HasPrefix(out, "All is well: 2 backends up, 2 POPs.") {
			return fmt.Errorf("status says %.200s", out)
		}
		return nil
	})
	if out := eu.run("curl -s localhost:8000"); !strings.Contains(out, "web-eu1") {
		t.Errorf("a client at eu1 got %s", out)
	}

	t.Run("manual", func(t *testing.T) {
		// The pages that the program, the units and the settings name, and those that the index links to.
		const pages = `cd /usr/share/doc/edgeproxy
			grep -ahoE 'docs/[A-Za-z/-]+\.md' /usr/bin/edgeproxy /usr/lib/systemd/system/edgeproxy*.service /etc/edgeproxy/edgeproxy.yaml
			grep -oE '[A-Za-z./-]+\.md' docs/README.md | sed 's|^|docs/|'`
		named := strings.Fields(eu.run(pages))
		if len(named) < 50 {
			t.Errorf("found only the pages %q", named)
		}
		eu.run("cd /usr/share/doc/edgeproxy && ls -L troubleshooting.md deploy/prometheus/alerts.yaml " + strings.Join(named, " "))
	})

	t.Run("private", func(t *testing.T) {
		if out, err := us.try("curl -s localhost:8080"); err == nil {
			t.Errorf("the default listener answers: %s", out)
		}
		if out, err := us.try("runuser -u nobody -- edgeproxy backend remove web-us 2>&1"); err == nil || !strings.Contains(out, "sudo") {
			t.Errorf("another user changes the mesh, or is not told of sudo: %s, %v", out, err)
		}
		us.run("systemctl reload edgeproxy && edgeproxy backend list | grep web-us")
	})

	t.Run("upgrade", func(t *testing.T) {
		const load = `end=$(($(date +%s) + 8)); while [ $(date +%s) -lt $end ]; do curl -s -m 5 localhost:8000 >/dev/null && curl -fs -m 5 localhost:8001 >/dev/null || echo failed; done`
		const agentPID = "systemctl show --property=MainPID --value edgeproxy-docker"
		us.startDockerAgent()
		oldAgent := us.run(agentPID)
		failed := make(chan string, 1)
		go func() { out, err := us.try(load); failed <- fmt.Sprint(out, err) }()
		time.Sleep(time.Second) // some clients connect before the upgrade
		us.run("dpkg -i /root/edgeproxy_1.0.1_amd64.deb")
		if out := <-failed; out != "<nil>" {
			t.Errorf("clients failed: %s", out)
		}
		if out := us.run(`curl -s -H "Authorization: Bearer $(cat /etc/edgeproxy/api.token)" localhost:8180/api/v1/status`); !strings.Contains(out, `"version":"1.0.1"`) {
			t.Errorf("the old version still runs: %.300s", out)
		}
		us.run(`perl -e 'do "/etc/needrestart/conf.d/edgeproxy.conf"; %r = %{$nrconf{override_rc}}; exit !grep { "edgeproxy.service" =~ $_ && !$r{$_} } keys %r'`)
		if pid, log := us.run(agentPID), us.run("journalctl -u edgeproxy-docker -o cat"); pid == oldAgent || pid == "0" || strings.Contains(log, "unregistered") {
			t.Errorf("the agent was process %s and is %s, and has logged: %s", oldAgent, pid, log)
		}
	})

	t.Run("a unit of one's own", func(t *testing.T) {
		unit := filepath.Join(harness.RepoRoot, "deploy/edgeproxy.service")
		if _, err := harness.Docker("cp", unit, eu.id+":/etc/systemd/system/"); err != nil {
			t.Fatal(err)
		}
		if out := eu.run("dpkg -i /root/edgeproxy_1.0.1_amd64.deb"); !strings.Contains(out, "/etc/systemd/system/edgeproxy.service stays in use") {
			t.Errorf("the package does not name the unit: %s", out)
		}
		eu.run("test -e /etc/systemd/system/edgeproxy.service && systemctl is-active edgeproxy")
	})

	t.Run("remove and purge", func(t *testing.T) {
		us.run("dpkg -r edgeproxy && test -s /etc/edgeproxy/cluster.key && test -s /var/lib/edgeproxy/routing.db")
		us.run("dpkg -i /root/edgeproxy_1.0.1_amd64.deb && systemctl enable --now edgeproxy && edgeproxy backend list | grep web-eu")
		us.run("rm /etc/edgeproxy/*.yaml; systemctl stop edgeproxy; dpkg -i /root/edgeproxy_1.0.1_amd64.deb")
		if out, err := us.try("edgeproxy init --region us 2>&1"); err == nil || strings.Contains(out, "serves") {
			t.Errorf("init takes the data of another mesh for its own: %s", out)
		}
		us.run("dpkg -P edgeproxy")
		if left := us.run(`find / -xdev \( -name '*edgeproxy*' -o -nouser -o -nogroup \) -not -path '/proc/*' -not -path '/root/*'`); left != "" {
			t.Errorf("purge leaves %s", left)
		}
	})

	t.Run("installed anew", func(t *testing.T) {
		us.run("dpkg -i /root/edgeproxy_1.0.1_amd64.deb")
		if out, err := us.try("edgeproxy join --region us " + token + " 2>&1"); err == nil || !strings.Contains(out, "pop forget us1") {
			t.Errorf("a POP without its key is let in, or does not say what helps: %s, %v", out, err)
		}
		harness.Eventually(t, time.Minute, func() error { _, err := eu.try("edgeproxy members forget us1"); return err })
		harness.Eventually(t, time.Minute, func() error { _, err := us.try("edgeproxy join --region us " + token); return err })
		us.run("edgeproxy healthcheck")
		us.run("rm /root/*")
	})
}
