package acme

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/core"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/rs/zerolog"
)

func TestMain(m *testing.M) {
	for name, value := range map[string]string{"PEBBLE_VA_ALWAYS_VALID": "1", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"} {
		if err := os.Setenv(name, value); err != nil {
			log.Fatal(err)
		}
	}
	propagationTime, firstPoll = 0, 5*time.Millisecond
	m.Run()
}

// memory is a mesh of which all POPs see the same rows at once. Its time stands still between steps.
type memory struct {
	t    *testing.T
	pops map[string]*Manager

	mu    sync.Mutex
	now   time.Time
	alive []string
	away  []string
	keys  map[string]ed25519.PublicKey
	certs map[string]mesh.Cert
	seals map[mesh.CertKey]string
	names []string // of the service web
	dns   string   // the answer for all names
	http  bool     // the POPs listen at port 80

	withDNS []string // the POPs that have a DNS provider
	public  []string // the names that have a public address
	preview []string // the names of a second service
	askPath string   // the option on_demand_tls of web
	app     fakeApp

	last reading
}

// reading is a snapshot with all that it was made from.
type reading struct {
	snapshot *mesh.Snapshot
	parsed   *mesh.Snapshot // of rows alone
	rows     mesh.Rows
	certs    map[string]mesh.Cert
	seals    map[mesh.CertKey]string
}

// read updates the snapshot. As in a POP, it shares all that has not changed with the one before.
func (m *memory) read() {
	last := &m.last
	if !reflect.DeepEqual(m.certs, last.certs) || !maps.Equal(m.seals, last.seals) {
		rows := meshtest.CertRows(slices.Collect(maps.Values(m.certs)), m.seals)
		last.rows = mesh.Rows{Certs: reuseRows(last.rows.Certs, rows.Certs), CertOrders: reuseRows(last.rows.CertOrders, rows.CertOrders),
			CertKeys: reuseRows(last.rows.CertKeys, rows.CertKeys)}
		last.parsed, last.certs, last.seals = last.parsed.WithRows(last.rows, nil), maps.Clone(m.certs), maps.Clone(m.seals)
	}
	var services []mesh.Service
	if len(m.names) > 0 {
		services = []mesh.Service{{App: "web", Mode: mesh.TLSTerminate, Cert: mesh.SourceACME, SNI: m.names, Listen: []string{":443"}}}
	}
	if m.askPath != "" {
		services[0].OnDemandTLS, services[0].HTTP = m.askPath, mesh.HTTP1
	}
	if len(m.preview) > 0 {
		services = append(services, mesh.Service{App: "x", Mode: mesh.TLSTerminate, Cert: mesh.SourceACME, SNI: m.preview, Listen: []string{":443"}})
	}
	if reflect.DeepEqual(services, last.snapshot.Services) {
		services = last.snapshot.Services
	}
	last.snapshot = &mesh.Snapshot{Services: services, Certs: last.parsed.Certs}
}

// reuseRows returns rows, with the unchanged ones taken from earlier.
func reuseRows(earlier, rows [][]any) (all [][]any) {
	changed := map[any][]any{}
	for _, row := range rows {
		changed[row[0]] = row
	}
	for _, row := range earlier {
		if slices.Equal(row, changed[row[0]]) {
			all = append(all, row)
			delete(changed, row[0])
		}
	}
	return slices.AppendSeq(all, maps.Values(changed))
}

func (m *memory) Now() time.Time { return m.now }

func (m *memory) Picture() (Picture, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.read()
	mixed := slices.ContainsFunc(m.alive, func(pop string) bool { return m.pops[pop].cfg.Directory != m.pops[m.alive[0]].cfg.Directory })
	return Picture{Snapshot: m.last.snapshot, Keys: m.keys, Alive: m.alive, WithDNS: m.withDNS, Away: m.away, HTTP: m.http, MixedDirectories: mixed}, true
}

func (m *memory) Snapshot() *mesh.Snapshot {
	p, _ := m.Picture()
	return p.Snapshot
}

func (m *memory) Write(_ context.Context, c Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, x := range c.Certs {
		x.Orders = m.certs[x.ID].Orders
		m.certs[x.ID] = x
	}
	for id, orders := range c.Orders {
		x := m.certs[id]
		x.Orders = orders
		m.certs[id] = x
	}
	for id, renew := range c.Renewals {
		x := m.certs[id]
		x.Renew = renew
		m.certs[id] = x
	}
	if id := mesh.CertID([]string{c.NewDomain}); c.NewDomain != "" && m.certs[id].ID == "" {
		m.certs[id] = mesh.Cert{ID: id, Names: []string{c.NewDomain}}
	}
	maps.Copy(m.seals, c.Keys)
	for _, k := range c.DeletedKeys {
		delete(m.seals, k)
	}
	for _, id := range c.DeletedCerts {
		delete(m.certs, id)
	}
	return nil
}

// newMesh returns POPs a, b and c with a service for www.example.com.
func newMesh(t *testing.T, directory string) (*memory, map[string]*Manager) {
	t.Helper()
	m := &memory{t: t, pops: map[string]*Manager{}, now: time.UnixMilli(time.Now().UnixMilli()),
		keys: map[string]ed25519.PublicKey{}, certs: map[string]mesh.Cert{},
		seals: map[mesh.CertKey]string{}, names: []string{"www.example.com"}}
	m.last = reading{snapshot: &mesh.Snapshot{}, parsed: mesh.NewSnapshot(meshtest.Self, mesh.Rows{}, nil)}
	for _, name := range []string{"a", "b", "c"} {
		m.add(name, directory)
	}
	return m, m.pops
}

// add adds a POP on a new machine.
func (m *memory) add(name, directory string) {
	key, _, err := identity.LoadNode(filepath.Join(m.t.TempDir(), "key"))
	if err != nil {
		m.t.Fatal(err)
	}
	if m.keys[name] = key.Public(); !slices.Contains(m.alive, name) {
		m.alive = append(m.alive, name)
	}
	m.pops[name] = &Manager{cfg: Config{Node: name, Directory: directory, Authority: testServers(), Apps: &m.app}, own: key}
	m.restart(name)
}

func (m *memory) restart(name string) {
	old := m.pops[name]
	m.pops[name] = New(old.cfg, m, old.own, certstore.New(zerolog.Nop()), zerolog.Nop())
	m.pops[name].lookup = func(context.Context, []string) string { return m.dns }
	m.pops[name].isPublic = func(_ context.Context, host string) bool { return slices.Contains(m.public, host) }
}

// after lets time pass, and then each living POP do all that is due.
func (m *memory) after(d time.Duration) {
	m.now = m.now.Add(d)
	for range 3 {
		for _, name := range m.alive {
			m.pops[name].step(m.t.Context())
			m.pops[name].tasks.Wait()
			m.pops[name].domainTasks.Wait()
		}
	}
}

// row returns the row of the service.
func (m *memory) row() mesh.Cert {
	p, _ := m.Picture()
	return p.cert(neededCerts(p.Snapshot)[0].names)
}

// served returns the certificate that all living POPs give to a client, or nil if they have none.
func (m *memory) served(name string) (leaf *x509.Certificate) {
	m.t.Helper()
	for i, pop := range m.alive {
		var got *x509.Certificate
		if c, _ := m.pops[pop].held.store.GetCertificate(&tls.ClientHelloInfo{ServerName: name}, m.names); c != nil {
			got = c.Leaf
		}
		if i > 0 && !got.Equal(leaf) {
			m.t.Fatalf("%s has another certificate for %q than %s", pop, name, m.alive[0])
		}
		leaf = got
	}
	return leaf
}

// mustServe is like served, and fails if there is no certificate.
func (m *memory) mustServe(name string) *x509.Certificate {
	m.t.Helper()
	leaf := m.served(name)
	if leaf == nil {
		m.t.Fatalf("no certificate for %q; the rows: %+v", name, m.pops[m.alive[0]].List(""))
	}
	return leaf
}

// testServers trusts the certificate that all servers of httptest have.
var testServers = sync.OnceValue(func() *x509.CertPool {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	pool := x509.NewCertPool()
	pool.AddCert(server.Certificate())
	return pool
})

// pebble is an authority that takes every name as proved.
type pebble struct {
	*db.MemoryStore
	directory      string
	orders, issued atomic.Int64
	// intercept, if set, is called with each request. It returns true if it has answered.
	intercept func(w http.ResponseWriter, r *http.Request) bool
	// rewrite, if set, changes each answer.
	rewrite func(h http.Header, body []byte) []byte
}

// directories makes the URLs of authorities differ, because the client keeps directories by URL.
var directories atomic.Int64

func startPebble(t *testing.T, lifetime time.Duration, needsBinding bool) *pebble {
	p := &pebble{MemoryStore: db.NewMemoryStore()}
	quiet := log.New(io.Discard, "", 0)
	signer := ca.New(quiet, p.MemoryStore, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: uint64(lifetime.Seconds())}})
	front := wfe.New(quiet, p.MemoryStore, va.New(quiet, 1, 1, true, "", p.MemoryStore), signer, nil, true, needsBinding, 0, 0)
	handler := testkit.SerialHandler(front.Handler())
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == newOrderPath {
			p.orders.Add(1)
		}
		if p.intercept != nil && p.intercept(w, r) {
			return
		}
		if strings.HasPrefix(r.URL.Path, "/finalize-order/") {
			p.issued.Add(1)
		}
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, r)
		maps.Copy(w.Header(), answer.Header())
		body := answer.Body.Bytes()
		if p.rewrite != nil {
			body = p.rewrite(w.Header(), body)
		}
		w.WriteHeader(answer.Code)
		_, _ = w.Write(body) // if it fails, so does the order
	}))
	t.Cleanup(server.Close)
	p.directory = server.URL + wfe.DirectoryPath + "?" + strings.Repeat("x", int(directories.Add(1)))
	return p
}

const newOrderPath = "/order-plz"

// checkAtOnce makes the authority finish a check that has begun before it answers a question about it.
// Pebble deadlocks if an authorization is deactivated during its check.
func (p *pebble) checkAtOnce() {
	var begun sync.Map // by the path of the authorization
	p.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
		if id, ok := strings.CutPrefix(r.URL.Path, "/chalZ/"); ok {
			authz := p.GetChallengeByID(id).Authz
			begun.Store("/authZ/"+authz.ID, authz)
		}
		authz, hasBegun := begun.Load(r.URL.Path)
		for hasBegun && isPending(authz.(*core.Authorization)) && r.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		return false
	}
}

func isPending(authz *core.Authorization) bool {
	authz.RLock()
	defer authz.RUnlock()
	return authz.Status == "pending"
}

// refuseOrders makes the authority answer every new order with a status, and with Retry-After unless that is "".
func (p *pebble) refuseOrders(status int, retryAfter string) {
	p.intercept = func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != newOrderPath {
			return false
		}
		if retryAfter != "" {
			w.Header().Set("Retry-After", retryAfter)
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, `{"type":"urn:ietf:params:acme:error:rateLimited","detail":"not now"}`)
		return true
	}
}

func (p *pebble) block(t *testing.T, name string) {
	if err := p.AddBlockedDomain(name); err != nil {
		t.Fatal(err)
	}
}

func (p *pebble) wantIssued(t *testing.T, want int64) {
	t.Helper()
	if got := p.issued.Load(); got != want {
		t.Fatalf("%d certificates were issued, want %d", got, want)
	}
}

// servingMesh returns a mesh whose service has got its certificate.
func servingMesh(t *testing.T, names ...string) (*memory, *pebble) {
	t.Helper()
	authority := startPebble(t, 90*day, false)
	m, _ := newMesh(t, authority.directory)
	m.names = names
	m.after(0)
	authority.wantIssued(t, 1)
	return m, authority
}
