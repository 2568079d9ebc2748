package backends

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// secretPrefix begins the value of each affinity key, so that a test can search for all of them.
const secretPrefix = "s3cr3t"

// keyCount is the number of keys in a check. By chance, all would reach the right one of three backends once in 500,000 runs.
const keyCount = 12

func newSecret() string { return secretPrefix + rand.Text() }

// keyMesh is a mesh in one region, in network namespaces, for services with --affinity-key.
type keyMesh struct {
	*harness.Mesh
	network  *harness.Network
	running  []*harness.POP
	services int
}

// planKeyMesh returns n POPs that have not started. They log all that they can.
func planKeyMesh(t *testing.T, n int, env ...string) *keyMesh {
	m, network := harness.PlanNetMesh(t, n, append(env, "EDGEPROXY_REGION=eu", "EDGEPROXY_BINDING_TTL_SECS=600", "EDGEPROXY_LOG_LEVEL=trace",
		"EDGEPROXY_ACCESS_LOG=true", "EDGEPROXY_BACKEND_WAIT_SECS=30", "EDGEPROXY_TRUSTED_FORWARDERS=10.0.0.0/8", harness.NoHealthChecks)...)
	return &keyMesh{Mesh: m, network: network}
}

// start starts the first n POPs.
func (m *keyMesh) start(t *testing.T, n int) {
	m.running = slices.Clone(m.POPs[:n])
	m.POPs[0].Start(t)
	harness.StartAll(t, m.running[1:]...)
	harness.WaitForMesh(t, m.running...)
}

// run runs a command at the first POP, and waits until all POPs serve by it.
func (m *keyMesh) run(t *testing.T, line string, args ...any) {
	t.Helper()
	harness.MustRunAt(t, m.POPs[0], line+" --wait 60s", args...)
}

// keyedService is a service of a keyMesh.
type keyedService struct {
	mesh      *keyMesh
	name, key string // key is the value of --affinity-key
	port      int
	client    *http.Client
	pages     atomic.Int64 // requests for /page that have reached a backend
}

// addService adds a service with a port of its own, and no backend.
func (m *keyMesh) addService(t *testing.T, name, key, flags string) *keyedService {
	m.services++
	s := &keyedService{mesh: m, name: name, key: key, port: 9000 + m.services,
		client: &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}}
	m.run(t, "service add %s --mode tcp --listen :%d --affinity-key %s %s", name, s.port, key, flags)
	return s
}

// addBackends adds backends with the numbers first to last to an app, with ids such as shop-1.
func (s *keyedService) addBackends(t *testing.T, app string, first, last int) {
	for i := first; i <= last; i++ {
		id, ln := fmt.Sprint(app, "-", i), harness.ListenAt(t, s.mesh.network.HostAddr())
		server := &http.Server{Handler: s.handler(id)}
		go server.Serve(ln)
		t.Cleanup(func() { server.Close() })
		s.mesh.run(t, "backend add %s --app %s --region eu --pop= --addr %s", id, app, ln.Addr())
	}
}

// handler names its backend in the header Server. It repeats the header Assign as a key.
func (s *keyedService) handler(id string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", id)
		if value := r.Header.Get("Assign"); value != "" {
			w.Header().Set("Session", value)
			http.SetCookie(w, &http.Cookie{Name: "session", Value: value})
		}
		switch r.URL.Path {
		case "/page":
			s.pages.Add(1)
			w.Header().Set("Cache-Control", "public, max-age=600")
		case "/fail":
			w.WriteHeader(http.StatusInternalServerError)
		case "/hold":
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, ": open\n\n")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}
}

func (s *keyedService) addrAt(p *harness.POP) string {
	return fmt.Sprint(s.mesh.network.Addr(slices.Index(s.mesh.POPs, p)), ":", s.port)
}

// request returns a request that has a key in the place where the service looks for it. An empty value is no key.
func (s *keyedService) request(p *harness.POP, path, value string) *http.Request {
	r, _ := http.NewRequest(http.MethodGet, "http://"+s.addrAt(p)+path, nil) // the URL is valid
	switch kind, name, _ := strings.Cut(s.key, ":"); {
	case value == "":
	case kind == "header":
		r.Header.Set(name, value)
	case kind == "cookie":
		r.AddCookie(&http.Cookie{Name: name, Value: value})
	case kind == "query":
		r.URL.RawQuery = name + "=" + value
	default:
		r.Header.Set("X-Forwarded-For", value)
	}
	return r
}

// send returns the backend that answers a request. For the service "tcp", the key is the client's own address.
func (s *keyedService) send(t *testing.T, r *http.Request) (backend string) {
	t.Helper()
	client := s.client
	if s.name == "tcp" {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(r.Header.Get("X-Forwarded-For"))}}
		client = &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dialer.DialContext}}
	}
	res, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	if backend = res.Header.Get("Server"); backend == "" {
		t.Fatalf("no backend has answered %s: %s %s", r.URL, res.Status, body)
	}
	return backend
}

func (s *keyedService) backendOf(t *testing.T, p *harness.POP, value string) string {
	t.Helper()
	return s.send(t, s.request(p, "/", value))
}

// sessions has the backend of each key of one service.
type sessions struct {
	service  *keyedService
	backends map[string]string // by the value of the key
}

// begin sends each key to a POP.
func (s *keyedService) begin(t *testing.T, p *harness.POP, values []string) sessions {
	begun := sessions{s, map[string]string{}}
	for _, value := range values {
		begun.backends[value] = s.backendOf(t, p, value)
	}
	return begun
}

// assign lets the backends give out the keys, in responses to requests without a key. No hash leads back to those backends.
func (s *keyedService) assign(t *testing.T, p *harness.POP, values []string) sessions {
	assigned := sessions{s, map[string]string{}}
	for _, value := range values {
		r := s.request(p, "/", "")
		r.Header.Set("Assign", value)
		assigned.backends[value] = s.send(t, r)
	}
	return assigned
}

func newSecrets() (values []string) {
	for range keyCount {
		values = append(values, newSecret())
	}
	return values
}

// expectAt fails the test unless the first request of each key reaches its backend, at each of the POPs.
func (s sessions) expectAt(t *testing.T, pops ...*harness.POP) {
	t.Helper()
	for _, p := range pops {
		for value, want := range s.backends {
			if got := s.service.backendOf(t, p, value); got != want {
				t.Fatalf("%s sends the key %s of %s to %s", p.Node, value, want, got)
			}
		}
	}
}

// keysAt returns the number of bindings that a POP has.
func keysAt(t *testing.T, p *harness.POP) int { return int(p.Metric(t, "edgeproxy_bindings")) }

// expectNewKeys calls do, and waits until each POP has n more bindings. It sends no request, which would bind a key too.
func expectNewKeys(t *testing.T, pops []*harness.POP, n int, do func()) {
	t.Helper()
	want := map[*harness.POP]int{}
	for _, p := range pops {
		want[p] = keysAt(t, p) + n
	}
	do()
	waitForAll(t, pops, func(p *harness.POP) error {
		if got := keysAt(t, p); got != want[p] {
			return fmt.Errorf("%s has %d bindings, want %d", p.Node, got, want[p])
		}
		return nil
	})
}
