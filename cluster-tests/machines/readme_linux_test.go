package machines

import (
	"fmt"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

const readmeSection = "Serve a web site"

// exposeInTerminal installs the packages, and answers the questions of the README's first command.
func (s *guideStage) exposeInTerminal() {
	s.installPackages()
	first := harness.ReadSteps(s.t, "../README.md", readmeSection)[0]
	typing := func(answers string) string {
		return fmt.Sprintf("printf '%s' | sudo script -qec '%s' /dev/null", answers, first.Command[len("sudo "):])
	}
	s.expect("no terminal", "eu", "! "+first.Command, "edgeproxy init --secure", "edgeproxy join")
	s.expect("the answer no", "eu", "! "+typing(`no\n`), "edgeproxy init --secure")
	s.expect("the answer yes", "eu", typing(`yes\nfrankfurt\n\n203.0.113.10\n`),
		"edgeproxy join TOKEN", "The API needs a token,", "80/tcp 443/tcp", "the terms of", first.Output[0])
	// The README's join then starts this POP.
	s.expect("no start", "ap", "sudo edgeproxy join EPX2-… --region ap --public-addr 192.0.2.44 --no-start", "systemctl enable --now edgeproxy")
}

func (s *guideStage) visitExposedSites() {
	s.expect("the app", "ap", "curl -s https://www.example.com/api/info", "{...web-...}")
	s.machines["us"].run("mkdir /srv/site && echo '<h1>Shop</h1>' >/srv/site/index.html")
	s.expect("a directory", "us", "cd /srv && sudo edgeproxy expose site --spa", "https://198.51.100.7 is served by us")
	s.expect("its page", "ap", "curl -sk https://192.0.2.44/cart", "<h1>Shop</h1>")
	s.machines["us"].run("echo 'hosts: files' >/etc/nsswitch.conf") // no resolver is asked
	s.expect("no DNS record", "us", "! sudo edgeproxy expose :3000 --host none.invalid --cert self-signed --timeout 1ms",
		"DNS has no address for none.invalid;")
}
