//go:build slow

package machines

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// installModel replaces the machine's app with the unit model, which loads for half a second before it listens.
// Its starts and stops are in /run/model.log.
const installModel = `set -e
systemctl stop myapp
cat >/etc/systemd/system/model.service <<'END'
[Service]
ExecStart=sh -c 'sleep 0.5; exec /mnt/mock-backend -addr 127.0.0.1 -port 3000'
ExecStartPre=sh -c 'echo start >>/run/model.log'
ExecStopPost=sh -c 'echo stop >>/run/model.log'
END
systemctl start model`

// prepareSleeper lets us join eu, and starts the worker of guides/sleep.md there. It then runs the page's agent
// for a terminal, until that has stopped the worker.
func (s *guideStage) prepareSleeper() {
	us := s.machines["us"]
	s.addrs = strings.NewReplacer("203.0.113.10", s.machines["eu"].addr, "--sleep-after 5m", "--sleep-after 1s")
	us.run(installModel)
	s.setUpEU()
	s.expect("the package", "us", installPackage)
	s.expect("the second POP", "us", "sudo edgeproxy join EPX2-… --region us")

	agent := s.addrs.Replace(harness.ReadBlock(s.t, "guides/sleep.md", "sh"))
	us.waitFor("curl -fs 127.0.0.1:3000")
	us.run("cat >/run/agent.sh <<'END'\n" + agent + "END\nsystemd-run --unit terminal --uid reader -p KillSignal=SIGINT sh /run/agent.sh")
	us.waitFor("grep -q stop /run/model.log")
	us.run("systemctl stop terminal")
}

// checkSleeper checks that the request and "backend enable" have each started the worker, and that it has stopped in between.
func (s *guideStage) checkSleeper() {
	const want = "start stop start stop start"
	if got := s.machines["us"].run("xargs </run/model.log"); !strings.HasPrefix(got, want) {
		s.t.Errorf("the worker has logged %q, want %q", got, want)
	}
}

// afterInstall runs the script with which an upgrade of the package ends.
const afterInstall = "/var/lib/dpkg/info/edgeproxy.postinst configure"

// upgradeDuringStart upgrades a POP whose client waits for a sleeping backend. The package must wait for the POP, and
// only then restart this agent, which would otherwise start the backend twice. The restart must not touch the row or the
// backend, which is the agent's child. It leaves the agent running.
func upgradeDuringStart(t *testing.T, m *machine) {
	const flags = `--addr 127.0.0.1:3001 --start 'echo >>/tmp/starts; until [ -e /tmp/loaded ]; do sleep 0.1; done; /mnt/mock-backend -port 3001 &' --stop false`
	const agentPID = "systemctl show --property=MainPID --value edgeproxy-agent@model"
	m.run(fmt.Sprintf(`echo "AGENT_FLAGS=%s" >/etc/edgeproxy/agent-model.env && systemctl enable --now edgeproxy-agent@model`, flags))
	m.run("edgeproxy service add model --listen :8002 --mode tcp --http")
	m.waitFor("edgeproxy backend list | grep asleep")
	oldAgent := m.run(agentPID)

	m.run("curl -s -o /dev/null -w '%{http_code}' localhost:8002 >/tmp/status 2>&1 &")
	m.waitFor("edgeproxy backend list | grep starting")
	m.run("(" + afterInstall + "; echo ended) >/tmp/output 2>&1 &")
	m.waitFor("grep 'clients wait for a sleeping backend' /tmp/output")
	m.run("touch /tmp/loaded")
	m.waitFor("grep -x ended /tmp/output && test -s /tmp/status")

	harness.ExpectWords(t, m.run("cat /tmp/output"), "has handed over", "edgeproxy-agent@model.service has restarted")
	if starts := m.run("wc -l </tmp/starts"); starts != "1" {
		t.Errorf("the start command ran %s times", starts)
	}
	if status := m.run("cat /tmp/status"); status != "200" {
		t.Errorf("the waiting client got the status %s", status)
	}
	if pid, log := m.run(agentPID), m.run("journalctl -u edgeproxy-agent@model -o cat"); pid == oldAgent || pid == "0" || strings.Contains(log, "unregistered") {
		t.Errorf("the agent was process %s and is %s, and has logged: %s", oldAgent, pid, log)
	}
	if _, err := m.try("curl -fsS 127.0.0.1:3001"); err != nil {
		t.Errorf("the backend has ended with its agent: %v", err)
	}
}
