//go:build slow

package lifecycle

import "github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"

// setPolicies gives a service with one backend a primary, a fallback and a canary, and one with several backends
// strict checks, of which one expects a text. The fallback answers as another app, so that a client that reaches it fails the test.
func setPolicies(d *deployment) {
	d.beginChange(nil, "policies")
	for _, s := range services {
		switch s.backends {
		case besidePOPs:
			d.run("service", "set", s.name, "--checks", "strict")
		case ownMachine:
			next, sorry := s.name+"-next", s
			sorry.name += "-sorry"
			d.run("service", "set", s.name, "--checks", "primary", "--fallback", sorry.name, "--to", s.name+"=100,"+next+"=0")
			d.addOwnMachine(s, next)
			d.addOwnMachine(sorry, sorry.name)
			d.run("service", "set", s.name, "--to", s.name+"=50,"+next+"=50")
		}
	}
	d.run("service", "set", "link", "--health-check", `tcp send="ping\n" expect="link: ping"`)
	d.end()
}

// addOwnMachine starts an app of the service, and adds it as the only backend of app.
func (d *deployment) addOwnMachine(s service, app string) {
	ln := harness.ListenAt(d.t, d.network.HostAddr())
	s.serve(d.t, ln, d.fileCert.Certificate)
	d.run("backend", "add", app, "--app", app, "--region", "us", "--addr", ln.Addr().String(), "--wait", "30s")
}

// deployEach takes each backend of the HTTP services out and back, with --wait. It also changes the logins.
func deployEach(d *deployment) {
	d.beginChange(httpApps, "deploy")
	d.changeLogins()
	for _, id := range []string{"http", "http-next", "httplink-" + d.pops[1].name, "httplink-" + d.pops[2].name} {
		d.run("backend", "drain", id, "--wait", "30s")
		d.run("backend", "enable", id, "--wait", "30s")
	}
	d.end()
}
