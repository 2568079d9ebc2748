//go:build slow

package machines

import (
	"fmt"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

const readmeSection = "Serve a web site"

// exposeInTerminal installs the packages, and answers the questions of the README's first expose.
func (s *guideStage) exposeInTerminal() {
	s.installPackages()
	first := harness.ReadSteps(s.t, "../README.md", readmeSection)[0]
	typing := func(answers string) string {
		return fmt.Sprintf("printf '%s' | sudo script -qec '%s' /dev/null", answers, first.Command[len("sudo "):])
	}
	s.expect("no terminal", "eu", "! "+first.Command, "edgeproxy init --region eu", "edgeproxy join")
	s.expect("status", "eu", "! sudo edgeproxy status", "this machine is not set up;", "edgeproxy init", "edgeproxy join")
	s.expect("the answer no", "eu", "! "+typing(`no\n`), "edgeproxy init")
	s.expect("the answer yes", "eu", typing(`yes\nfrankfurt\n\n`)+" | tee said",
		"80/tcp and 443/tcp:", "the terms of", "this site is named example-com", first.Output[0])
	s.expect("nothing about other POPs", "eu", "! grep -E 'EPX|7946|other POPs|edgeproxy (expose|join)' said")
	s.expect("the guessed address", "eu", "sudo grep ^public_addr /etc/edgeproxy/edgeproxy.yaml", "...203.0.113.10...")
	s.expect("another address", "eu", "sudo edgeproxy init --public-addr 192.0.2.1", "the address that you gave is ignored:", "edgeproxy join EPX2-…")
	// The README's join then starts this POP.
	s.expect("no start", "ap", "sudo edgeproxy join EPX2-… --region ap --public-addr 192.0.2.44 --no-start", "systemctl enable --now edgeproxy")
}

func (s *guideStage) visitExposedSites() {
	s.expect("the app", "ap", "curl -s https://example.com/api/info", "{...web-...}")
	s.machines["us"].run("mkdir /srv/site && echo '<h1>Shop</h1>' >/srv/site/index.html")
	s.expect("a directory", "us", "cd /srv && sudo edgeproxy expose site --spa", "https://198.51.100.7 is served by us")
	s.expect("its page", "ap", "curl -sk https://192.0.2.44/cart", "<h1>Shop</h1>")
	s.machines["us"].run("echo 'hosts: files' >/etc/nsswitch.conf") // no resolver is asked
	s.expect("no DNS record", "us", "! sudo edgeproxy expose :3000 --host none.invalid --cert self-signed --timeout 1ms",
		"DNS has no address for none.invalid;")
}

func (s *guideStage) checkReadme() {
	s.visitExposedSites()
	s.routeBySQL()
}

// routeBySQL stops the POPs of the package, and joins two others by a seed address, as the README does.
func (s *guideStage) routeBySQL() {
	key := s.machines["eu"].run("edgeproxy keygen")
	for _, m := range s.machines {
		m.run("systemctl stop edgeproxy && echo '" + key + "' | install -m 600 -o reader /dev/stdin /home/reader/cluster.key")
	}
	s.machines["us"].startListener(9000, "/mnt/mock-backend -port 9000")
	s.machines["us"].installSQLite()
	s.machines["eu"].installSQLite()
	steps := harness.ReadSteps(s.t, "../README.md", "Join by a seed address")
	blocks := map[string]string{}
	for _, step := range steps {
		blocks[step.Machine] += strings.Replace(step.Command, " &", " >pop.log 2>&1 &", 1) + "\n"
	}
	var pasted sync.WaitGroup
	for machine, block := range blocks { // nothing but the commands themselves waits or tries again
		pasted.Go(func() {
			out, err := harness.Docker("exec", "--user", "reader", "--workdir", "/home/reader", s.machines[machine].id,
				"timeout", "--foreground", "120", "bash", "-ec", "exec 2>&1; "+s.addrs.Replace(block))
			if err != nil {
				s.t.Errorf("the README's join, pasted at %s: %v\n%s", machine, err, out)
			}
		})
	}
	pasted.Wait()
	s.run(steps[len(steps)-1:]) // the view may count the connection of curl for a second
}

// installSQLite copies the host's sqlite3 to the machine, with its libraries.
func (m *machine) installSQLite() {
	dir := m.t.TempDir()
	harness.MustRunTool(m.t, "sh", "-ec", `cp /usr/bin/sqlite3 $(ldd /usr/bin/sqlite3 | grep -o '/[^ ]*') "$0"; chmod 755 "$0"`, dir)
	mustDocker(m.t, "cp", dir, m.id+":/opt/sqlite")
	m.run(`echo 'exec /opt/sqlite/ld-* --library-path /opt/sqlite /opt/sqlite/sqlite3 "$@"' | install /dev/stdin /usr/bin/sqlite3`)
}
