//go:build slow

package lifecycle

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

const (
	sharedName  = "shared.example.com"  // resolves to sharedAddrs
	privateName = "private.example.com" // resolves to privateAddrs
)

// spreadApps get two replicas that all POPs reach.
var spreadApps = []string{"tcp", "http"}

// privateAddrs exist on the machine of each POP, and only that POP reaches them there.
var privateAddrs = []string{"172.30.0.1", "172.30.0.2"}

// privateApps move into the private networks of us and eu.
var privateApps = []struct {
	name, host, port string
	spread           bool
}{
	{"link", privateAddrs[0], "3000", false},
	{"httplink", privateName, "3001", true},
}

func privateID(app string, p *pop) string { return app + "-" + p.name + "-private" }

func (d *deployment) sharedAddrs() []string {
	return []string{d.network.HostAddr(), d.network.Subnet + ".253"}
}

// useHostsFile gives a POP an /etc/hosts with the names of the replicas.
func (d *deployment) useHostsFile(p *pop) {
	hosts, file := "127.0.0.1 localhost\n", filepath.Join(d.t.TempDir(), "hosts")
	for name, addrs := range map[string][]string{sharedName: d.sharedAddrs(), privateName: privateAddrs} {
		for _, addr := range addrs {
			hosts += addr + " " + name + "\n"
		}
	}
	harness.Overwrite(d.t, file, []byte(hosts))
	p.Wrap = func(cmd *exec.Cmd) {
		wrapped := exec.Command("unshare", append([]string{"--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, file}, cmd.Args...)...)
		cmd.Path, cmd.Args = wrapped.Path, wrapped.Args
	}
}

// useReplicasAndRegions gives spreadApps a second replica, and replaces the backends of privateApps by some with a region as their POP.
func useReplicasAndRegions(d *deployment) {
	d.beginChange(nil, "replicas and regions")
	second := d.sharedAddrs()[1]
	d.network.AddHostAddr(d.t, second)
	for _, app := range spreadApps {
		port := d.portOf(app)
		ln, err := net.Listen("tcp", second+":"+port)
		if err != nil {
			d.t.Fatal(err)
		}
		serviceNamed(app).serve(d.t, ln, d.fileCert.Certificate)
		d.run("backend", "set", app, "--addr", sharedName+":"+port, "--spread")
	}
	for _, p := range slices.Concat(d.pops, d.spare) {
		d.startPrivateNetwork(p)
	}
	for _, p := range d.pops[1:3] {
		for _, app := range privateApps {
			old, id := app.name+"-"+p.name, privateID(app.name, p)
			d.run("backend", "add", id, "--app", app.name, "--addr", app.host+":"+app.port, fmt.Sprint("--spread=", app.spread),
				"--pop", "region:"+p.name, "--wait", "30s")
			d.run("backend", "drain", old)
			p.backends[slices.Index(p.backends, old)] = id
		}
	}
	d.waitForReplicas(d.pops[1:3]...)
	d.reconnectClients()
	d.end()
}

// removeReplicasAndRegions checks that both options have survived the rollback, and returns to the first backends.
func removeReplicasAndRegions(d *deployment) {
	d.waitForReplicas(d.pops[1:3]...)
	d.beginChange(nil, "no replicas and regions")
	for _, app := range spreadApps {
		d.run("backend", "set", app, "--addr", d.network.HostAddr()+":"+d.portOf(app), "--spread=false")
	}
	for _, p := range d.pops[1:3] {
		for _, app := range privateApps {
			first, private := app.name+"-"+p.name, privateID(app.name, p)
			d.run("backend", "enable", first, "--wait", "30s")
			d.run("backend", "remove", private)
			p.backends = append(slices.DeleteFunc(p.backends, func(id string) bool { return id == private }), first)
		}
	}
	d.waitForRows()
	d.end()
}

func (d *deployment) portOf(backend string) string {
	return strings.TrimSpace(d.pops[0].SQL(d.t, "SELECT port FROM backends WHERE id = '"+backend+"'"))
}

// waitForReplicas waits until each POP has the replicas of spreadApps as up, and those in the regions of these POPs.
func (d *deployment) waitForReplicas(regions ...*pop) {
	d.t.Helper()
	for _, app := range spreadApps {
		for _, addr := range d.sharedAddrs() {
			d.waitUntilUp(app + "@" + addr)
		}
	}
	for _, p := range regions {
		for _, addr := range privateAddrs {
			d.waitUntilUp(privateID("httplink", p) + "@" + addr)
		}
	}
}

// startPrivateNetwork starts privateApps on the machine of a POP. Only us and eu have backends there, so a connection of another POP fails the test.
func (d *deployment) startPrivateNetwork(p *pop) {
	check := func(c net.Conn) {
		if p.name != "us" && p.name != "eu" {
			d.fail("WRONG NETWORK: %s: %s has connected to %s", d.timeline.current().title, p.name, c.LocalAddr())
		}
	}
	for _, addr := range privateAddrs {
		harness.MustRunTool(d.t, "ip", "-n", p.Netns, "route", "add", "local", addr, "dev", "lo") // the POP does not take it for its own address
		for _, app := range privateApps {
			ln, err := harness.ListenIn(p.Netns, addr+":"+app.port)
			if err != nil {
				d.t.Fatal(err)
			}
			serviceNamed(app.name).serve(d.t, watchedPort{ln, check}, d.fileCert.Certificate)
		}
	}
}

// watchedPort is a listener that calls onAccept for each connection.
type watchedPort struct {
	net.Listener
	onAccept func(net.Conn)
}

func (l watchedPort) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.onAccept(c)
	}
	return c, err
}
