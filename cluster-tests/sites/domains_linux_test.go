package sites

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// The app allows these domains. The DNS record of the last one points at no POP.
const firstDomain, secondDomain, strayDomain = "first.example.org", "second.example.org", "stray.example.org"

// domainMesh is three POPs with the site web, which has custom domains, and the site other. The authority checks all names at
// the first POP.
type domainMesh struct {
	*harness.Mesh
	net       *harness.Network
	ca        *harness.CertAuthority
	questions atomic.Int64
	serials   map[string]string // by name
}

// ServeHTTP is the app.
func (m *domainMesh) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/allow" {
		return
	}
	m.questions.Add(1)
	if !slices.Contains([]string{firstDomain, secondDomain, strayDomain}, r.FormValue("domain")) {
		w.WriteHeader(http.StatusNotFound)
	}
}

func (m *domainMesh) serial(pop int, name string) (string, error) {
	return m.ca.CertSerial(m.net.Addr(pop)+":443", name)
}

// awaitFirst visits a name at one POP until it has a certificate, and remembers that.
func (m *domainMesh) awaitFirst(t *testing.T, pop int, name string) {
	t.Helper()
	m.POPs[pop].WaitFor(t, func() (err error) {
		m.serials[name], err = m.serial(pop, name)
		return err
	})
}

// expectSameCertificates waits until all POPs serve the first certificate of each name, and checks that there are no others.
func (m *domainMesh) expectSameCertificates(t *testing.T) {
	t.Helper()
	for name, want := range m.serials {
		for i := range m.POPs {
			harness.Eventually(t, harness.WaitTimeout, func() error {
				if got, err := m.serial(i, name); got != want {
					return fmt.Errorf("POP %d has for %s the certificate %q, want %s: %w", i, name, got, want, err)
				}
				return nil
			})
		}
	}
	if got := m.ca.Orders.Load(); got != int64(len(m.serials)) {
		t.Fatalf("%d certificates were ordered for %v", got, m.serials)
	}
}

func TestCustomDomainsOfAMesh(t *testing.T) {
	needs.Declare(t, needs.Time, needs.Root, needs.Debian("iproute2", "nftables"))
	m := &domainMesh{serials: map[string]string{}}
	m.Mesh, m.net = harness.PlanNetMesh(t, 3, "EDGEPROXY_HTTP_ADDR=off")
	m.ca = &harness.CertAuthority{A: func(name string) []netip.Addr {
		if name == strayDomain+"." {
			return []netip.Addr{netip.MustParseAddr(m.net.HostAddr())}
		}
		return []netip.Addr{netip.MustParseAddr(m.net.Addr(0))}
	}}
	m.ca.StartFor(t, m.net.HostAddr(), 80, 443)
	for _, p := range m.POPs {
		m.ca.Configure(p)
	}
	m.Start(t)
	harness.MustRunAt(t, m.POPs[0], "service add web --http --listen :443 --host www.example.com --cert acme --on-demand-tls /allow")
	harness.MustRunAt(t, m.POPs[0], "service add other --http --listen :443 --host other.example.net --cert acme")
	m.awaitFirst(t, 0, "www.example.com")
	m.awaitFirst(t, 0, "other.example.net")

	// The steps share the test's backends and processes, so they are no subtests.
	for _, step := range []func(*testing.T){m.wakeTheApp, m.flood, m.list, m.partition, m.undo, m.upgrade, m.rollBack, m.replace} {
		step(t)
		m.expectSameCertificates(t)
	}
}

// wakeTheApp visits a POP that reaches the sleeping app only through another one. It then adds backends that stay awake.
func (m *domainMesh) wakeTheApp(t *testing.T) {
	sleeper := harness.NewSleeper(t, "sleeper", m.net.HostAddr())
	sleeper.Handler = m
	sleeper.RunAgent(t, m.POPs[0], "web", "--private")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, sleeper.ID, "asleep")
	_, port, _ := strings.Cut(sleeper.Addr, ":")
	for _, pop := range []int{1, 2} {
		m.net.Nft(t, pop, "table inet app {\n chain out {\n type filter hook output priority 0\n tcp dport "+port+" drop\n }\n}\n")
	}
	m.awaitFirst(t, 1, firstDomain)
	if sleeper.Starts() == 0 {
		t.Error("the domain has a certificate, but the app has not started")
	}

	m.addBackend(t, "web-0", "web", m.POPs[0])
	m.addBackend(t, "web-2", "web", m.POPs[2])
	m.addBackend(t, "other-0", "other", m.POPs[0])
}

func (m *domainMesh) addBackend(t *testing.T, id, app string, at *harness.POP) {
	ln, server := harness.ListenAt(t, m.net.HostAddr()), &http.Server{Handler: m}
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(func() { server.Close() })
	harness.MustRunAt(t, at, "backend add %s --app %s --addr %s --pop %s", id, app, ln.Addr(), at.Node)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, id, "up")
}

func (m *domainMesh) flood(t *testing.T) {
	p := m.POPs[1]
	p.WaitFor(t, func() error { return p.RunCommand("status", "--fail-on", "risk") }) // the sites had no backend at first
	logged := func() []string {                                                       // as at the default level
		return slices.DeleteFunc(p.Log.Lines(), func(line string) bool { return strings.Contains(line, `"level":"debug"`) })
	}
	lines, questions, began := len(logged()), m.questions.Load(), time.Now()
	var clients sync.WaitGroup
	for client := range 8 {
		clients.Go(func() {
			for i := range 100 {
				if _, err := m.serial(1, fmt.Sprintf("n%d-%d.example.org", client, i)); err == nil {
					t.Error("a stranger's name has a certificate")
				}
			}
		})
	}
	for range 50 {
		if _, err := m.serial(1, "other.example.net"); err != nil {
			t.Errorf("the other site during the flood: %v", err)
		}
	}
	clients.Wait()
	if got, limit := m.questions.Load()-questions, 11+int64(time.Since(began).Seconds()); got == 0 || got > limit {
		t.Errorf("the app got %d questions, want 1 to %d", got, limit)
	}
	harness.ExpectExit(t, p, "status --fail-on risk", 0)
	if added := logged()[lines:]; len(added) > 20 {
		t.Errorf("800 handshakes have added %d lines to the log, such as %s", len(added), added[10])
	}
}

func (m *domainMesh) list(t *testing.T) {
	p := m.POPs[2]
	harness.ExpectOutput(t, p, "cert list "+strayDomain, "the app allows this name, which has no certificate yet; its first visit orders one")
	if _, err := m.serial(2, strayDomain); err == nil {
		t.Errorf("%s has a certificate", strayDomain)
	}
	const remedy = "point the name at www.example.com"
	if out := waitForOutput(t, p, "cert list", "custom domains of web: 2, of which 0 wait and 1 fail", strayDomain, remedy); strings.Contains(out, firstDomain) {
		t.Errorf("the list has a domain that works:\n%s", out)
	}
	harness.ExpectOutput(t, p, "cert list "+strings.ToUpper(firstDomain), firstDomain, "Pebble")
	harness.ExpectOutput(t, p, "cert list "+strayDomain, remedy)
	harness.ExpectOutput(t, p, "cert list stranger.example.org", "the app refuses this name (status 404)")
	harness.ExpectOutput(t, p, "cert list a_b.example.org", "this is not a domain name")
	harness.ExpectExit(t, p, "status --fail-on risk", 0)
}

// partition lets a POP that is cut off write its own row for a domain, after the others have its certificate.
func (m *domainMesh) partition(t *testing.T) {
	cutOff := m.POPs[2]
	m.net.Cut(t, []int{0, 1}, []int{2})
	m.awaitFirst(t, 0, secondDomain)
	if got, err := m.serial(2, firstDomain); got != m.serials[firstDomain] {
		t.Errorf("the POP that is cut off has the certificate %q: %v", got, err)
	}
	cutOff.WaitFor(t, func() error {
		_, _ = m.serial(2, secondDomain) // its order fails, because the authority checks at another POP
		return cutOff.CheckQuery(t, "SELECT failures > 0 FROM certs WHERE names = '"+secondDomain+"'", "1")
	})
	m.net.Heal(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if !slices.ContainsFunc(m.POPs, func(p *harness.POP) bool { return p.Log.CheckLine("written back after a merge") == nil }) {
			return errors.New("no POP has written the certificate back")
		}
		return harness.CheckEqual(m.POPs...)
	})
}

// undo turns the option off, and takes that back.
func (m *domainMesh) undo(t *testing.T) {
	p := m.POPs[0]
	before := p.MustRun(t, "export")
	harness.MustRunAt(t, p, "service set web --on-demand-tls off")
	m.expectSameCertificates(t)
	waitForHistory(t, p)
	p.MustRun(t, "undo", p.LatestChange(t).Change, "--yes")
	if after := p.MustRun(t, "export"); after != before {
		t.Errorf("after the undo:\n%s\nwant:\n%s", after, before)
	}
}

func (m *domainMesh) upgrade(t *testing.T) { m.POPs[1].Upgrade(t) }

func (m *domainMesh) rollBack(t *testing.T) {
	old := m.POPs[2]
	old.Stop(t)
	old.Program = harness.BuildLastRelease(t)
	old.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	file, refusal := filepath.Join(t.TempDir(), "new.yaml"), "is not supported by POP "+old.Node
	harness.Overwrite(t, file, []byte(`services: {new: {website: true, host: [new.example.com, "*"], cert: acme, on_demand_tls: /allow}}`))
	waitForOutput(t, m.POPs[0], "apply --dry-run "+file, refusal) // gossip brings the version a little later
	expectRefusal(t, m.POPs[0], "service add new --website --host new.example.com --cert acme --on-demand-tls /allow", refusal)
}

// replace starts a POP on a new machine under its old name.
func (m *domainMesh) replace(t *testing.T) {
	p := m.POPs[2]
	name := p.Node
	p.Stop(t)
	m.POPs[0].WaitFor(t, func() error { return m.POPs[0].RunCommand("pop", "forget", name) })
	files, _ := filepath.Glob(p.DB + "*") // the pattern is valid
	harness.RemoveAll(t, files...)
	p.Program = ""
	p.SetEnv("EDGEPROXY_NODE_ID", name)
	p.Start(t)
}
