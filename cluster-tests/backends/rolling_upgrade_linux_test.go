package backends

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	siteName  = "www.example.com"
	siteLimit = 2 // the hard limit of the site's backend, and the number of its visitors at each POP

	// siteMargin is what the manual allows above an approximate limit: one slot if several POPs ask at once, and one
	// while an old process drains. POPs that did not share the limit would exceed it by twice as much.
	siteMargin = 2
)

// TestRollingUpgrade takes a mesh under load from the last release to this one, back, and forward again, POP by POP.
// No client fails, hard limits hold, and affinity keys keep their backends.
// While the versions are mixed, the mesh renews a certificate and replaces its cluster key.
func TestRollingUpgrade(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Root, needs.Debian("iproute2"))
	released := harness.BuildLastRelease(t)
	m := startRollingMesh(t, released)
	defer m.startClients(t, m.visitors(t))()
	defer m.startClients(t, m.keyedClients(t, m.tools))()
	defer m.startClients(t, m.keyedClients(t, m.chat))()

	for _, pass := range []struct{ name, program string }{{"upgrade", harness.Binary}, {"rollback", released}, {"second upgrade", harness.Binary}} {
		open := fillDB(t, m.POPs[1:]...)
		for i, p := range m.POPs {
			t.Logf("%s of %s", pass.name, p.Node)
			installProgram(t, p, pass.program)
			expectRefusalsDuring(t, m.POPs[(i+1)%len(m.POPs)], func() { p.Upgrade(t) })
			harness.WaitForMesh(t, m.POPs...)
			expectRefusal(t, p)
			m.checkNewKeys(t, p)
			if i == 0 {
				m.renewCertificate(t, p)
				m.RotateKey(t, p)
			}
			m.awaitResponses(t)
		}
		for _, conn := range open {
			conn.CheckAlive(t)
		}
		harness.CloseAll(open)
	}
	fillDB(t, m.POPs...)
}

// rollingMesh is three POPs with four apps:
//
//	myapp  TCP, with a backend behind a link, whose hard limit is exact
//	site   HTTPS with an ordered certificate, and a backend behind a link, for which visitors queue
//	tools  HTTP with affinity keys, and three backends that all POPs reach
//	chat   HTTP with affinity keys, and backends behind links: one at each POP
type rollingMesh struct {
	*keyMesh
	ca          *harness.CertAuthority
	tools, chat *keyedService
	atSite      atomic.Int64             // requests that the backend of site works on
	responses   map[string]*atomic.Int64 // of each steady client that runs, by its name
}

func startRollingMesh(t *testing.T, program string) *rollingMesh {
	m := &rollingMesh{keyMesh: planKeyMesh(t, 3, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_DRAIN_SECS=600", harness.LongConnectTimeout)}
	m.responses = map[string]*atomic.Int64{}
	var addrs []netip.Addr
	for i := range m.POPs {
		addrs = append(addrs, netip.MustParseAddr(m.network.Addr(i)))
	}
	m.ca = harness.StartCertAuthority(t, m.network.HostAddr(), 80, 443, addrs...)
	for _, p := range m.POPs {
		m.ca.Configure(p)
		p.Env = append(p.Env, "EDGEPROXY_LOG_LEVEL=info", "EDGEPROXY_ACCESS_LOG=false") // the load would bury the events
		p.Program = filepath.Join(t.TempDir(), "edgeproxy")
		installProgram(t, p, program)
	}
	m.start(t, len(m.POPs))

	m.run(t, "service add site --http --mode tls-terminate --listen :443 --cert acme --host %s --affinity-ttl 0 --hard %d --queue-timeout 1m", siteName, siteLimit)
	m.addBehindLink(t, "site", m.POPs[1], func(_ http.ResponseWriter, r *http.Request) { m.work(t, r) })
	m.tools = m.addService(t, "tools", "header:Session", "--http")
	m.tools.addBackends(t, "tools", 1, 3)
	m.chat = m.addService(t, "chat", "header:Session", "--http")
	for _, p := range m.POPs {
		m.addBehindLink(t, "chat", p, m.chat.handler(p.Node))
	}
	m.run(t, "service add myapp --default --affinity-ttl 0")
	m.run(t, "backend add db --app myapp --region eu --pop %s --addr %s --hard %d", m.POPs[0].Node, harness.StartBackendOn(t, "db", "eu", m.network.HostAddr()), dbLimit)
	m.awaitCertificate(t, "")
	return m
}

// addBehindLink adds a backend on the loopback interface of a POP, which other POPs can only reach through a link.
func (m *rollingMesh) addBehindLink(t *testing.T, app string, p *harness.POP, handler http.HandlerFunc) {
	ln, err := harness.ListenIn(p.Netns, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	m.run(t, "backend add %s-%s --app %[1]s --region eu --pop %[2]s --addr %s", app, p.Node, ln.Addr())
}

// work is the backend of site. It fails the test if it gets too many requests at once.
func (m *rollingMesh) work(t *testing.T, r *http.Request) {
	if r.Method != http.MethodPost {
		return // a POP's own check
	}
	busy := m.atSite.Add(1)
	defer m.atSite.Add(-1)
	if busy > siteLimit+siteMargin {
		t.Errorf("the backend of site has %d requests, its limit is %d", busy, siteLimit)
	}
	time.Sleep(50 * time.Millisecond) // the app's work
}

// steadyClients has the function that makes one request for each client, by the client's name. Each request uses a new
// connection, so that no repeat hides a failure.
type steadyClients map[string]func() error

// visitors returns clients of site for each POP.
func (m *rollingMesh) visitors(t *testing.T) steadyClients {
	clients := steadyClients{}
	for i, p := range m.POPs {
		visitor := harness.NewVisitor(t, m.network.Addr(i)+":443", false)
		visitor.Transport.TLSClientConfig, visitor.Transport.DisableKeepAlives = &tls.Config{RootCAs: m.ca.Roots}, true
		for n := range siteLimit {
			clients[fmt.Sprint("visitor ", n, " at ", p.Node)] = func() error { return visitor.Check("https://"+siteName+"/", "job", "200 OK") }
		}
	}
	return clients
}

// keyedClients binds new keys of a service, and returns a client for each POP that checks them.
func (m *rollingMesh) keyedClients(t *testing.T, s *keyedService) steadyClients {
	var known sessions
	expectNewKeys(t, m.POPs, keyCount, func() { known = s.assign(t, m.POPs[0], newSecrets()) })
	clients := steadyClients{}
	for _, p := range m.POPs {
		clients[s.name+" at "+p.Node] = func() error { return known.checkOneAt(p) }
	}
	return clients
}

// startClients keeps clients busy until stop is called or the test ends. A client ends at its first failure, which fails the test.
func (m *rollingMesh) startClients(t *testing.T, clients steadyClients) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for name, ask := range clients {
		responses := new(atomic.Int64)
		m.responses[name] = responses
		running.Go(func() {
			for pace := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-pace {
				if err := ask(); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
				responses.Add(1)
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
		for name := range clients {
			delete(m.responses, name)
		}
	}
}

// checkOneAt sends a random one of the keys to a POP, and returns an error unless it reaches its backend.
func (s sessions) checkOneAt(p *harness.POP) error {
	values := harness.SortedKeys(s.backends)
	value := values[rand.IntN(len(values))]
	res, err := s.service.client.Do(s.service.request(p, "/", value))
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if got := res.Header.Get("Server"); got != s.backends[value] {
		return fmt.Errorf("a key of %s gets %s from %q", s.backends[value], res.Status, got)
	}
	return nil
}

// awaitResponses waits until each steady client has got another response. It ends the test if one has failed.
func (m *rollingMesh) awaitResponses(t *testing.T) {
	for name, responses := range m.responses {
		before := responses.Load()
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if t.Failed() {
				t.FailNow()
			}
			if responses.Load() == before {
				return fmt.Errorf("%s gets no response", name)
			}
			return nil
		})
	}
}

// checkNewKeys binds keys at one POP, and checks that they hold at all.
func (m *rollingMesh) checkNewKeys(t *testing.T, p *harness.POP) {
	var assigned sessions
	expectNewKeys(t, m.POPs, keyCount, func() { assigned = m.tools.assign(t, p, newSecrets()) })
	assigned.expectAt(t, m.POPs...)
}

// renewCertificate asks a POP for a renewal, and waits until all POPs serve the new certificate.
func (m *rollingMesh) renewCertificate(t *testing.T, p *harness.POP) {
	old := m.awaitCertificate(t, "")
	harness.ExpectWords(t, p.MustRequest(t, "POST", "/api/v1/certificates/renew", "{}").Body, siteName)
	m.awaitCertificate(t, old)
}

// awaitCertificate waits until each POP serves an ordered certificate whose serial number is not old. It returns the last POP's.
func (m *rollingMesh) awaitCertificate(t *testing.T, old string) (serial string) {
	for i, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() (err error) {
			serial, err = m.ca.CertSerial(m.network.Addr(i)+":443", siteName)
			if err == nil && serial == old {
				return fmt.Errorf("%s still serves the old certificate", p.Node)
			}
			return err
		})
	}
	return serial
}
