package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// fakeApp is the app of the site web. Change its statuses only while no question is open.
type fakeApp struct {
	status     int // for a name that can exist; 0: no response
	testStatus int // for a name under .invalid
	delay      time.Duration

	mu               sync.Mutex
	questions, tests int
	lastTarget       string // of a question that is no test
}

func (a *fakeApp) AskApp(_ context.Context, _ *mesh.Service, target string) (status int, err error) {
	time.Sleep(a.delay)
	parsed, err := url.ParseRequestURI(target)
	if err != nil {
		return 0, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if strings.HasSuffix(parsed.Query().Get("domain"), ".invalid") {
		status, a.tests = a.testStatus, a.tests+1
	} else {
		status, a.questions, a.lastTarget = a.status, a.questions+1, target
	}
	if status == 0 {
		return 0, errors.New("no backend")
	}
	return status, nil
}

// askForDomains sets the option on_demand_tls. The app allows each name that can exist.
func (m *memory) askForDomains() {
	m.names, m.askPath = []string{www, "*"}, "/allow"
	m.app.status, m.app.testStatus = http.StatusOK, http.StatusNotFound
}

// domainMesh returns a mesh whose site has its own certificate, and asks for domains.
func domainMesh(t *testing.T) (*memory, *pebble) {
	t.Helper()
	m, authority := servingMesh(t, www)
	m.askForDomains()
	return m, authority
}

// withoutAuthority runs a test in virtual time. The site of the mesh has its own certificate, and asks for domains.
func withoutAuthority(t *testing.T, test func(t *testing.T, m *memory)) {
	t.Helper()
	testServers() // it listens, which must be outside the bubble
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMesh(t, "")
		m.askForDomains()
		m.addIssued(www)
		test(t, m)
	})
}

// registeredDomains returns n domains, each of another customer.
func registeredDomains(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("customer%d.example", i))
	}
	return names
}

// customers returns n domains under example.net.
func customers(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("c%d.example.net", i))
	}
	return names
}

// addIssued adds rows with certificates that POP a has just ordered.
func (m *memory) addIssued(names ...string) {
	m.t.Helper()
	for _, name := range names {
		key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // a failure shows below
		template := &x509.Certificate{DNSNames: []string{name}, NotBefore: m.now, NotAfter: m.now.Add(90 * day)}
		leaf, _ := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		der, _ := x509.MarshalPKCS8PrivateKey(key)
		c, err := newHeldCert(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf})), der)
		if err != nil {
			m.t.Fatal(err)
		}
		m.edit(name, func(row *mesh.Cert) {
			m.pops["a"].addCopies(Picture{Keys: m.keys}, c, m.alive, m.seals) // under the lock of edit
			row.Chain, row.POP, row.Started, row.Ended = c.chain, "a", m.now, m.now
			row.Orders = withIssued(row.Orders, c, "", m.now)
		})
	}
}

// addWaiting adds rows as after a first visit.
func (m *memory) addWaiting(names ...string) {
	for _, name := range names {
		m.edit(name, func(*mesh.Cert) {})
	}
}

// domainRow returns the row of a name, or the zero value.
func (m *memory) domainRow(name string) mesh.Cert { return m.certs[mesh.CertID([]string{name})] }

// edit changes the row of a name, which it adds if necessary.
func (m *memory) edit(name string, change func(*mesh.Cert)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	row := m.domainRow(name)
	row.ID, row.Names = mesh.CertID([]string{name}), []string{name}
	change(&row)
	m.certs[row.ID] = row
}

func (m *memory) makeRenewalDue(names ...string) {
	for _, name := range names {
		m.edit(name, func(row *mesh.Cert) { row.Renew = m.now })
	}
}

func (m *memory) site() *mesh.Service {
	p, _ := m.Picture()
	return &p.Snapshot.Services[0]
}

var visitor = netip.MustParseAddr("192.0.2.1")

// demand does at a POP what a handshake does, but waits only for the app.
func (m *memory) demand(pop, name string) {
	<-m.pops[pop].Demand(m.t.Context(), m.site(), name, visitor)
}

// domainCert returns the certificate in DER that all living POPs have for a domain, or "".
func (m *memory) domainCert(name string) (der string) {
	m.t.Helper()
	for i, pop := range m.alive {
		got := ""
		if c := m.pops[pop].DomainCertificate(name); c != nil {
			got = string(c.Certificate[0])
		}
		if i > 0 && got != der {
			m.t.Fatalf("%s has another certificate for %s than %s", pop, name, m.alive[0])
		}
		der = got
	}
	return der
}

// mustServeDomain is like domainCert, and fails if there is no certificate.
func (m *memory) mustServeDomain(name string) string {
	m.t.Helper()
	der := m.domainCert(name)
	if der == "" {
		m.t.Fatalf("no certificate for %s: %+v", name, m.pops[m.alive[0]].List(name))
	}
	return der
}

// orderFor gives a domain its first certificate, and returns that.
func (m *memory) orderFor(name string) string {
	m.t.Helper()
	m.demand("a", name)
	m.after(time.Second)
	return m.mustServeDomain(name)
}

// wantRows checks the number of domains, and that there is one key for each certificate and POP.
func (m *memory) wantRows(domains int) {
	m.t.Helper()
	chains := 0
	for _, row := range m.certs {
		chains += min(1, len(row.Chain))
	}
	if m.row().Orders.Previous != "" {
		chains++
	}
	if len(m.certs)-1 != domains || len(m.seals) != chains*len(m.keys) {
		m.t.Fatalf("%d domains and %d copies of keys, want %d and %d", len(m.certs)-1, len(m.seals), domains, chains*len(m.keys))
	}
}

func (m *memory) wantQuestions(want int) {
	m.t.Helper()
	m.app.mu.Lock()
	defer m.app.mu.Unlock()
	if m.app.questions != want {
		m.t.Fatalf("the app got %d questions, want %d", m.app.questions, want)
	}
}

// wantFaults checks the kinds of the faults that POP a reports.
func (m *memory) wantFaults(want string) {
	m.t.Helper()
	var kinds []string
	faults := m.pops["a"].DomainFaults()
	for _, f := range faults {
		kinds = append(kinds, f.Kind)
	}
	if strings.Join(kinds, " ") != want {
		m.t.Fatalf("the faults %v, want the kinds %q", faults, want)
	}
}
