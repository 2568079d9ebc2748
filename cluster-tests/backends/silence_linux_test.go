package backends

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// twoMachines is a POP whose app has the backends "a" and "b", at two addresses. The first can fall silent.
type twoMachines struct {
	t       *testing.T
	pop     *harness.POP
	network *harness.Network
	first   string // the IP address of "a"

	arrived chan string   // "a" holds requests for /hold/…, and sends their paths here
	release chan struct{} // lets "a" respond to them

	mu   sync.Mutex
	runs map[string]int // by path
}

func newTwoMachines(t *testing.T, scheme, serviceFlags string, env ...string) *twoMachines {
	mesh, network := harness.NewNetMesh(t, 1, append(env, harness.NoAffinity, "EDGEPROXY_APP=web", "EDGEPROXY_ACCESS_LOG=true",
		"EDGEPROXY_HEALTH_CHECK=tcp interval=1h fall=100")...)
	m := &twoMachines{t: t, pop: mesh.POPs[0], network: network, first: network.Subnet + ".101",
		arrived: make(chan string, 2), release: make(chan struct{}), runs: map[string]int{}}
	network.AddHostAddr(t, m.first)
	harness.MustRunAt(t, m.pop, "service add web --mode tcp %s", serviceFlags)
	m.addBackend("a", scheme, m.first)
	return m
}

func (m *twoMachines) addBackend(id, scheme, ip string) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.mu.Lock()
		m.runs[r.URL.Path]++
		m.mu.Unlock()
		if id == "a" && strings.HasPrefix(r.URL.Path, "/hold/") {
			m.arrived <- r.URL.Path
			select {
			case <-m.release:
			case <-m.t.Context().Done():
			}
		}
		fmt.Fprint(w, id)
	}))
	server.Listener.Close()
	server.Listener, server.Config.Protocols = harness.ListenAt(m.t, ip), new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	addr := server.Listener.Addr().String()
	if scheme == "https" {
		server.StartTLS()
		addr = "https://" + addr + " --trust any"
	} else {
		server.Start()
	}
	m.t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	harness.MustRunAt(m.t, m.pop, "backend add %s --app web --region sa --pop= --addr %s", id, addr)
}

// silenceFirst drops the packets of "a". It waits for the first checks, so that the next ones come only after the test.
func (m *twoMachines) silenceFirst() {
	m.pop.WaitFor(m.t, func() error {
		if n := m.pop.Metric(m.t, "edgeproxy_health_checks_total", `result="ok"`); n < 2 {
			return fmt.Errorf("%g checks", n)
		}
		return nil
	})
	m.network.Nft(m.t, 0, "table inet cut {\n chain in {\n type filter hook input priority 0\n ip saddr "+m.first+" drop\n }\n}\n")
}

// ask returns the backend that has responded, or the failure.
func (m *twoMachines) ask(method, path string) string {
	request, _ := http.NewRequestWithContext(m.t.Context(), method, "http://"+m.pop.ListenAddr()+path, nil)
	client := http.Client{Timeout: 2 * harness.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := client.Do(request)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return string(body)
}

// hold sends a request that "a" holds, and returns the channel for its result.
func (m *twoMachines) hold(method string) <-chan string {
	result := make(chan string, 1)
	go func() { result <- m.ask(method, "/hold/"+method) }()
	select {
	case <-m.arrived:
	case got := <-result:
		m.t.Fatalf("the %s has ended with %q", method, got)
	}
	return result
}

// askUntilFirstIsPicked sends several requests at a time, until one is picked for "a". All must get "b".
func (m *twoMachines) askUntilFirstIsPicked(method string) {
	picks := func() float64 { return m.pop.Metric(m.t, "edgeproxy_backend_picks_total", `backend="a"`) }
	before := picks()
	harness.Eventually(m.t, harness.WaitTimeout, func() error {
		var asking sync.WaitGroup
		for range 12 {
			asking.Go(func() {
				if got := m.ask(method, "/new"); got != "b" {
					m.t.Errorf("a new client has got %q", got)
				}
			})
		}
		if asking.Wait(); picks() == before {
			return errors.New("no client was picked for the silent backend")
		}
		return nil
	})
}

// TestSilentMachineHangsNoRead: a GET whose backend's machine falls silent gets the other backend. A POST beside it
// is neither cut nor repeated, and gets its response when the machine is back. Both were acknowledged before.
func TestSilentMachineHangsNoRead(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Root, needs.Debian("iproute2", "nftables"))
	for name, c := range map[string]struct{ scheme, flags string }{
		"HTTP/1.1": {"http", "--http"}, "TLS": {"https", "--http"}, "h2c": {"http", "--http=h2c"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			m := newTwoMachines(t, c.scheme, c.flags)
			read, write := m.hold("GET"), m.hold("POST")
			m.addBackend("b", c.scheme, m.network.HostAddr())
			harness.MustRunAt(t, m.pop, "backend set a --weight 100") // so that it gets new clients beside these two
			m.silenceFirst()
			m.askUntilFirstIsPicked("GET") // only a new client shows the silence
			if got := <-read; got != "b" {
				t.Errorf("the GET has got %q", got)
			}
			m.pop.ExpectLog(t, `"path":"/hold/GET"`, `"repeat":"silence"`, "does not answer")
			harness.ExpectOutput(t, m.pop, "requests --path /hold/GET", "(rescued)")
			if n := m.pop.Metric(t, "edgeproxy_http_silence_repeats_total"); n < 1 {
				t.Errorf("%g repeats are counted", n)
			}
			m.pop.ExpectLog(t, "backend ejected", "does not answer")

			m.network.Heal(t)
			close(m.release)
			got := <-write
			m.mu.Lock()
			defer m.mu.Unlock()
			if runs := m.runs["/hold/POST"]; got != "a" || runs != 1 {
				t.Errorf("the POST has got %q, and has run %d times", got, runs)
			}
			m.pop.WaitForNoConnections(t)
		})
	}
}

// TestNewClientsLeaveASilentMachine: clients that nothing binds do not wait for the connect timeout, which is a minute here.
func TestNewClientsLeaveASilentMachine(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Root, needs.Debian("iproute2", "nftables"))
	for name, c := range map[string]struct{ relay, flags string }{
		"reactor": {"reactor", ""}, "goroutines": {"goroutine", ""}, "HTTP": {"auto", "--http"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			m := newTwoMachines(t, "http", c.flags, "EDGEPROXY_RELAY="+c.relay, "EDGEPROXY_CONNECT_TIMEOUT_MS=60000")
			m.addBackend("b", "http", m.network.HostAddr())
			m.silenceFirst()
			m.askUntilFirstIsPicked("POST")
			if n := m.pop.Metric(t, "edgeproxy_backend_connect_failures_total"); n != 0 {
				t.Errorf("%g connects count as failed", n)
			}
			m.pop.WaitForNoConnections(t)
		})
	}
}
