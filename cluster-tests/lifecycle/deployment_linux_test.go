//go:build slow

package lifecycle

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// popNames are the names and regions of the POPs. The first three form the mesh, and events add the others.
var popNames = []string{"sa", "us", "eu", "ap"}

// nameWithoutAddress is a name that does not lead to the POPs, so that its orders fail.
const nameWithoutAddress = "nowhere.example.com"

// pop is a POP on a machine of its own.
type pop struct {
	*harness.POP
	name     string
	machine  int // its number in the network
	clients  *clientGroup
	fileRoot string
	backends []string // ids of those that only this POP reaches
}

// deployment is a mesh with all kinds of services, their apps and clients, and a certificate authority.
type deployment struct {
	t                  *testing.T
	network            *harness.Network
	pops               []*pop // in service
	spare              []*pop // not started yet
	timeline           *timeline
	pace               *pace
	focus              focus // of the latest event
	clock              clock
	faultLasts         atomic.Bool  // see playFault
	newsVersion        atomic.Int64 // the text of the web site's page /news, which POPs may keep for a day
	session            stickySession
	keyBackends        map[string]string      // by affinity key
	directoryPath      atomic.Pointer[string] // path of the web site that a directory serves; nil without one
	appsDead, appsHang atomic.Bool            // see publishedPort
	outlierFails       atomic.Bool
	outlierTrials      sync.Map // the names of the POPs whose own request the outlier has got

	closedPage    atomic.Pointer[string] // the path of the staging site that has last got a password
	stopStrangers func()
	logins        *logins // nil in most groups

	authority   *harness.CertAuthority
	publicAddrs atomic.Pointer[[]netip.Addr] // what DNS answers to the authority
	fileCA      *harness.CA
	fileCert    harness.IssuedCert // in the directories of the POPs, and at the apps

	failedMu sync.Mutex
	failed   []string // see fail
}

// deploy starts a mesh of three, and starts the clients when all services work at all POPs.
func deploy(t *testing.T, group string) *deployment {
	table, err := parseAllowances(allowedFailures)
	if err != nil {
		t.Fatal(err)
	}
	d := &deployment{t: t, timeline: &timeline{table: table}, pace: newPace(), fileCA: harness.NewCA(t)}
	go d.clock.run(t.Context())
	m, network := harness.PlanNetMesh(t, len(popNames), "EDGEPROXY_LOG_LEVEL=info", "EDGEPROXY_DRAIN_SECS=4", "EDGEPROXY_HTTP_ADDR=:80")
	d.network = network
	d.fileCert = d.fileCA.Issue(t, filesName, passthroughName, httpLinkName, websiteName, stagingName)
	d.startAuthority()
	for i, p := range m.POPs {
		d.spare = append(d.spare, d.prepare(p, i))
	}
	for range 3 {
		d.startSparePOP()
	}
	d.addServices()
	d.addStagingSite()
	if group == groupWithLogins {
		d.requireLogins()
	}
	for _, p := range d.pops {
		d.addAppsBeside(p)
	}
	d.waitUntilSettled()
	for _, p := range d.pops {
		d.waitUntilServed(p)
	}

	d.timeline.begin(period{began: time.Now(), title: "before any event"})
	for _, p := range d.pops {
		d.startClientsAt(p)
	}
	d.startStrangers()
	return d
}

// finish stops the clients, and reports their last failures. Call it before the test ends, which
// stops the apps and the POPs.
func (d *deployment) finish() {
	d.stopStrangers()
	for _, p := range d.pops {
		p.clients.stop()
	}
	d.report()
	d.failedMu.Lock()
	defer d.failedMu.Unlock()
	for _, text := range d.failed {
		d.t.Log(text)
	}
}

func (d *deployment) startAuthority() {
	d.publish()
	d.authority = harness.StartCertAuthority(d.t, d.network.HostAddr(), 80, 443)
	d.authority.A = func(name string) []netip.Addr {
		if strings.HasPrefix(name, nameWithoutAddress) {
			return nil
		}
		return *d.publicAddrs.Load()
	}
}

// publish makes the names of the services lead to the POPs that are in service.
func (d *deployment) publish() {
	var addrs []netip.Addr
	for _, p := range d.pops {
		addrs = append(addrs, netip.MustParseAddr(d.network.Addr(p.machine)))
	}
	d.publicAddrs.Store(&addrs)
}

// prepare gives a POP its settings, its certificate files and today's program.
func (d *deployment) prepare(planned *harness.POP, machine int) *pop {
	p := &pop{POP: planned, name: popNames[machine], machine: machine, fileRoot: d.t.TempDir()}
	p.SetEnv("EDGEPROXY_FILE_ROOTS", p.fileRoot)
	p.SetEnv("EDGEPROXY_SOCKET_ROOTS", p.fileRoot)
	certDir := d.t.TempDir()
	d.fileCert.Install(d.t, filepath.Join(certDir, "site"))
	p.SetEnv("EDGEPROXY_CERT_DIR", certDir)
	p.SetEnv("EDGEPROXY_NODE_ID", p.name)
	d.authority.Configure(p.POP)
	d.useHostsFile(p)
	p.SetEnv("EDGEPROXY_ALLOW_BACKENDS", strings.Join(d.sharedAddrs(), ",")) // or status warns of them once regions have private networks
	p.Program = filepath.Join(p.Dir, "edgeproxy")
	d.install(p, harness.Binary)
	return p
}

// install replaces the program of a POP, as a package manager does.
func (d *deployment) install(p *pop, program string) {
	if err := os.Symlink(program, p.Program+".new"); err != nil {
		d.t.Fatal(err)
	}
	harness.Rename(d.t, p.Program+".new", p.Program)
}

// startSparePOP starts another POP, and puts it into service when it is ready.
func (d *deployment) startSparePOP() *pop {
	p := d.spare[0]
	p.Start(d.t)
	d.pops, d.spare = append(d.pops, p), d.spare[1:]
	d.publish()
	return p
}

// retire takes a POP out of service: no client and no authority comes to it any more.
func (d *deployment) retire(p *pop) {
	d.pops = d.others(p)
	d.publish()
	p.clients.stop()
}

func (d *deployment) others(p *pop) []*pop {
	return slices.DeleteFunc(slices.Clone(d.pops), func(q *pop) bool { return q == p })
}

// run runs a command at the first POP.
func (d *deployment) run(args ...string) {
	d.t.Helper()
	d.pops[0].MustRun(d.t, args...)
}

func (d *deployment) addServices() {
	for _, s := range services {
		if s.backends == builtIn {
			continue
		}
		args := append([]string{"service", "add", s.name, "--listen", ":" + s.port}, s.flags...)
		if s.serverName != "" {
			args = append(args, "--sni", s.serverName)
		}
		d.run(args...)
		if s.backends == ownMachine {
			ln := harness.ListenAt(d.t, d.network.HostAddr())
			s.serve(d.t, publishedPort{ln, &d.appsDead, &d.appsHang}, d.fileCert.Certificate)
			d.run("backend", "add", s.name, "--app", s.name, "--region", "us", "--addr", ln.Addr().String())
		}
	}
}

// addAppsBeside starts the apps that only this POP reaches. The first POP gets none.
func (d *deployment) addAppsBeside(p *pop) {
	for _, s := range services {
		if s.backends != besidePOPs || p == d.pops[0] {
			continue
		}
		ln, err := harness.ListenIn(p.Netns, "127.0.0.1:0")
		if err != nil {
			d.t.Fatal(err)
		}
		s.serve(d.t, publishedPort{ln, &d.appsDead, &d.appsHang}, d.fileCert.Certificate)
		id := s.name + "-" + p.name
		p.backends = append(p.backends, id)
		d.run("backend", "add", id, "--app", s.name, "--region", p.name, "--addr", ln.Addr().String(), "--pop", p.name)
	}
}

// waitUntilSettled waits until the POPs in service are a mesh, and each sees the backends as up
// that these POPs reach.
func (d *deployment) waitUntilSettled() {
	d.t.Helper()
	var members []*harness.POP
	var backends []string
	for _, p := range d.pops {
		members, backends = append(members, p.POP), append(backends, p.backends...)
	}
	for _, s := range services {
		if s.backends == ownMachine {
			backends = append(backends, s.name)
		}
	}
	harness.WaitForMesh(d.t, members...)
	d.waitUntilUp(backends...)
}

// waitUntilUp waits until each POP in service has these backends as up.
func (d *deployment) waitUntilUp(backends ...string) {
	d.t.Helper()
	d.waitForAll(func(p *pop) error {
		for _, id := range backends {
			if b, err := p.BackendInfo(id); err != nil || b.State != "up" {
				return fmt.Errorf("backend %s is %s (%s), %v", id, b.State, b.Why, err)
			}
		}
		return nil
	})
}

// waitForRows waits until the POPs in service have the same rows.
func (d *deployment) waitForRows() {
	d.t.Helper()
	harness.WaitForResult(d.t, "SELECT count(*) FROM crdt_inbox", "0", d.pops[0].POP) // until then its digest is the old one
	d.waitForAll(func(p *pop) error { return harness.CheckEqual(d.pops[0].POP, p.POP) })
}

// waitForAll waits until check returns nil for each POP in service.
func (d *deployment) waitForAll(check func(*pop) error) {
	d.t.Helper()
	for _, p := range d.pops {
		if err := harness.WaitFor(harness.WaitTimeout, func() error { return check(p) }); err != nil {
			d.t.Fatalf("at %s: %v", p.name, err)
		}
	}
}

// waitForWarning waits until each POP in service has a warning with this text.
func (d *deployment) waitForWarning(text string) {
	for _, p := range d.pops {
		harness.WaitForWarning(d.t, p.POP, true, text)
	}
}

// waitUntilServed waits until every service works at a POP.
func (d *deployment) waitUntilServed(p *pop) {
	for _, s := range services {
		harness.Eventually(d.t, harness.WaitTimeout, func() error {
			if err := d.newClients(p, s)[0].try(); err != nil {
				return fmt.Errorf("%s at %s: %w", s.name, p.name, err)
			}
			return nil
		})
	}
}

// newClients returns the clients of a service at a POP. The first connects for each exchange.
func (d *deployment) newClients(p *pop, s service) []*client {
	switch {
	case s.http:
		return d.newHTTPClients(p, s)
	case s.request != nil:
		return []*client{d.newClient(p, s)}
	}
	kept := d.newClient(p, s)
	kept.keepsOpen = true
	return []*client{d.newClient(p, s), kept}
}

func (d *deployment) newClient(p *pop, s service) *client {
	c := &client{pop: p.name, addr: d.addr(p, s.port), service: s, timeline: d.timeline, pace: d.pace}
	if s.serverName != "" {
		c.tls = &tls.Config{ServerName: s.serverName, RootCAs: d.roots(), CurvePreferences: []tls.CurveID{tls.CurveP256}} // the cheapest
	}
	return c
}

func (d *deployment) addr(p *pop, port string) string {
	return net.JoinHostPort(d.network.Addr(p.machine), port)
}

// roots returns the authorities that clients trust.
func (d *deployment) roots() *x509.CertPool {
	roots := d.authority.Roots.Clone()
	roots.AddCert(d.fileCA.Cert)
	return roots
}

func (d *deployment) startClientsAt(p *pop) {
	var clients []*client
	for _, s := range services {
		clients = append(clients, d.newClients(p, s)...)
	}
	p.clients = startClients(d.t.Context(), clients)
	d.watchStatus(p, p.clients)
}
