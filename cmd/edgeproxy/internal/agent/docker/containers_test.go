package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/agent"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// machine is a mock of Docker's API on a unix socket, a mock of a POP, and Run between them.
type machine struct {
	t    *testing.T
	port string // accepts connections on 127.0.0.1
	stop func()

	mu         sync.Mutex
	changed    *sync.Cond
	containers map[string]details
	events     chan event // closing it ends the stream
	down       bool       // Docker fails every request
	refused    string     // address that the POP refuses
	refusals   int
	wrongToken bool // the POP refuses every registration
	backends   map[string]api.Registration
	log        strings.Builder
	settings   api.CheckSettings
	problem    string // that the agent has reported
}

// newMachine calls prepare before the agent starts.
func newMachine(t *testing.T, prepare ...func(*machine)) *machine {
	m := &machine{t: t, containers: map[string]details{}, backends: map[string]api.Registration{}, events: make(chan event, 100), port: listen(t)}
	m.changed = sync.NewCond(&m.mu)
	dir, err := os.MkdirTemp("", "docker") // the path of t.TempDir can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	ln, err := net.Listen("unix", filepath.Join(dir, "sock"))
	if err != nil {
		t.Fatal(err)
	}
	docker := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(m.serveDocker)}}
	docker.Start()
	t.Cleanup(docker.Close)
	pop := httptest.NewServer(http.HandlerFunc(m.servePOP))
	t.Cleanup(pop.Close)
	for _, do := range prepare {
		do(m)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	cfg := Config{Socket: ln.Addr().String(), Agent: agent.Config{POPs: []string{pop.URL}, Backend: api.Registration{ID: new("host")}}}
	running.Go(func() { _ = Run(ctx, cfg, zerolog.New(m)) })
	m.stop = func() { cancel(); running.Wait() }
	t.Cleanup(m.stop)
	return m
}

// listen returns a port that accepts connections.
func listen(t *testing.T) string {
	app := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(app.Close)
	_, port, _ := net.SplitHostPort(app.Listener.Addr().String())
	return port
}

func (m *machine) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
	m.changed.Broadcast()
}

func (m *machine) Write(line []byte) (int, error) {
	m.locked(func() { m.log.Write(line) })
	return len(line), nil
}

// serveDocker only knows a version of the API that does not exist yet.
func (m *machine) serveDocker(w http.ResponseWriter, r *http.Request) {
	var events chan event
	m.locked(func() {
		d, found := m.containers[path.Base(path.Dir(r.URL.Path))]
		switch {
		case m.down:
			w.WriteHeader(http.StatusInternalServerError)
		case r.URL.Path == "/_ping":
			w.Header().Set("Api-Version", "1.99")
		case !strings.HasPrefix(r.URL.Path, "/v1.99/"):
			w.WriteHeader(http.StatusBadRequest)
		case r.URL.Path == "/v1.99/events":
			events = m.events
		case r.URL.Path == "/v1.99/containers/json":
			list := []map[string]any{}
			for id, d := range m.containers {
				list = append(list, map[string]any{"Id": id, "Labels": d.Config.Labels})
			}
			_ = json.NewEncoder(w).Encode(list)
		case found:
			_ = json.NewEncoder(w).Encode(d)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	})
	for open := events != nil; open; {
		w.(http.Flusher).Flush()
		var e event
		select {
		case e, open = <-events:
			_ = json.NewEncoder(w).Encode(e)
		case <-r.Context().Done():
			return
		}
	}
}

func (m *machine) servePOP(w http.ResponseWriter, r *http.Request) {
	var body struct {
		api.Registration
		Problem string
	}
	_ = json.NewDecoder(r.Body).Decode(&body)
	m.locked(func() {
		switch id := path.Base(r.URL.Path); {
		case r.URL.Path == "/health":
			return
		case strings.Contains(r.URL.Path, "/checks/"):
			_ = json.NewEncoder(w).Encode(m.settings)
			return
		case strings.Contains(r.URL.Path, "/agents/"):
			var found api.AgentBackends
			for id, b := range m.backends {
				found.Backends = append(found.Backends, api.AgentBackend{ID: id, Addr: *b.Addr, Local: b.Local, Unconfirmed: b.Failing == "unconfirmed"})
			}
			m.problem = body.Problem
			_ = json.NewEncoder(w).Encode(found)
			return
		case r.Method == http.MethodDelete:
			delete(m.backends, id)
		case id != "register":
			b, found := m.backends[id]
			if !found {
				http.Error(w, `{"error":"is not registered"}`, http.StatusNotFound)
				return
			}
			b.Failing = body.Failing
			m.backends[id] = b
		case m.wrongToken:
			http.Error(w, `{"error":"wrong token"}`, http.StatusUnauthorized)
			return
		case *body.Addr == m.refused:
			m.refusals++
			http.Error(w, `{"error":"is a loopback address","field":"addr"}`, http.StatusBadRequest)
			return
		default:
			m.backends[*body.ID] = body.Registration
		}
		fmt.Fprint(w, "{}")
	})
}

// container returns a running container at 127.0.0.1. labels are pairs of a name after "edgeproxy." and a value.
func (m *machine) container(id string, labels ...string) details {
	d := parseDetails(m.t, `{"State":{"Status":"running","StartedAt":"1"},"Config":{"Labels":{"edgeproxy.app":"web"},"ExposedPorts":{"`+m.port+`/tcp":{},"53/udp":{}}},
		"NetworkSettings":{"Networks":{"bridge":{"IPAddress":"127.0.0.1"}}}}`)
	d.ID, d.Name = id, "/web"
	for pair := range slices.Chunk(labels, 2) {
		d.Config.Labels["edgeproxy."+pair[0]] = pair[1]
	}
	return d
}

func parseDetails(t *testing.T, text string) (d details) {
	if err := json.Unmarshal([]byte(text), &d); err != nil {
		t.Fatal(err)
	}
	return d
}

// send stores a container and sends an event about it.
func (m *machine) send(d details, action, signal string) {
	e := event{Action: action}
	e.Actor.ID, e.Actor.Attributes.Signal = d.ID, signal
	if strings.HasSuffix(action, "connect") {
		e.Type, e.Actor.ID, e.Actor.Attributes.Container = "network", "id of the network", d.ID
	}
	m.locked(func() {
		if m.containers[d.ID] = d; action == "die" {
			delete(m.containers, d.ID)
		}
		m.events <- e
	})
}

func (m *machine) await(what string, holds func() bool) {
	m.t.Helper()
	late := false
	defer time.AfterFunc(20*time.Second, func() { m.locked(func() { late = true }) }).Stop()
	m.mu.Lock()
	defer m.mu.Unlock()
	for !holds() {
		if late {
			m.t.Fatalf("want %s; the POP has %q, and the log is:\n%s", what, m.statesLocked(), &m.log)
		}
		m.changed.Wait()
	}
}

func (m *machine) statesLocked() (all []string) {
	for id, b := range m.backends {
		all = append(all, strings.TrimPrefix(id, "host-web-")+": "+cmp.Or(b.Failing, "up"))
	}
	return slices.Sorted(slices.Values(all))
}

func (m *machine) expect(states ...string) {
	m.t.Helper()
	m.await(fmt.Sprintf("%q", states), func() bool { return slices.Equal(m.statesLocked(), states) })
}

func (m *machine) expectLog(text string) {
	m.t.Helper()
	m.await(text, func() bool { return strings.Contains(m.log.String(), text) })
}

func (m *machine) expectProblem(text string) {
	m.t.Helper()
	m.await("the problem "+text, func() bool { return strings.Contains(m.problem, text) })
}

func TestFollowsHealthAndSignals(t *testing.T) {
	m := newMachine(t)
	a := m.container("a", "weight", "3", "hard_limit", "7", "check", "http status=404")
	a.State.Health.Status, a.Config.StopSignal = "starting", "SIGQUIT"
	m.send(a, "start", "")
	m.expect("a: Docker's health check: starting")
	m.locked(func() {
		if b := m.backends["host-web-a"]; *b.App != "web" || *b.Addr != "127.0.0.1:"+m.port || !b.Local || *b.Weight != 3 || *b.HardLimit != 7 || b.SoftLimit != nil {
			t.Errorf("registered as %+v", b)
		}
	})
	m.send(a, "kill", "1") // SIGHUP
	a.State.Health.Status = "healthy"
	m.send(a, "health_status: healthy", "")
	m.expect("a: up")
	a.State.Status = "paused"
	m.send(a, "pause", "")
	m.expect("a: its container is paused")
	a.State.Status = "running"
	m.send(a, "unpause", "")
	m.expect("a: up")
	m.send(a, "kill", "3")
	m.expect("a: its container is stopping")
	m.send(a, "die", "")
	a.State.StartedAt = "2"
	m.send(a, "start", "")
	m.expect("a: up")
	m.send(m.container("b"), "start", "")
	m.send(a, "die", "")
	m.expect("b: up")
	m.stop()
	m.expect()
}

func TestKeepsBackendsWhileDockerIsDown(t *testing.T) {
	m := newMachine(t)
	m.send(m.container("a"), "start", "")
	m.send(m.container("b"), "start", "")
	m.expect("a: up", "b: up")
	m.locked(func() { m.down = true; close(m.events) })
	m.expectLog("Docker does not answer")
	m.expectProblem("Docker does not answer")
	m.expect("a: up", "b: up")
	m.locked(func() { // without events
		delete(m.containers, "a")
		m.containers["c"], m.events, m.down = m.container("c"), make(chan event), false
	})
	m.expect("b: up", "c: up")
	m.expectLog("Docker answers again")
	m.await("no problem", func() bool { return m.problem == "" })
}

func TestWrongLabelsStopNoOtherContainer(t *testing.T) {
	m := newMachine(t)
	for i, tc := range [][3]string{
		{"weight", "-1", "edgeproxy.weight: "},
		{"check", "ping", "edgeproxy.check: "},
		{"port", "70000", "edgeproxy.port is "},
		{"app", `"web"`, "edgeproxy.app: the quotes"},
		{"app", "", "edgeproxy.app: the label is empty"},
		{"port", "'80'", "edgeproxy.port: the quotes"},
		{"network", "other", "the container has no address"},
	} {
		m.send(m.container(fmt.Sprint(i), tc[0], tc[1]), "start", "")
		m.expectLog(tc[2])
	}
	m.send(m.container("a", "sni", "www.example.com"), "start", "")
	m.expectLog("unknown label")
	m.expect("a: up")
}

func TestTakesFirstAddressThatAnswersAndIsAccepted(t *testing.T) {
	m := newMachine(t)
	refused := listen(t)
	m.locked(func() { m.refused = "127.0.0.1:" + refused })
	a := m.container("a")
	a.NetworkSettings.Ports = map[string][]struct{ HostIP, HostPort string }{m.port + "/tcp": {{"127.0.0.1", "0"}, {"0.0.0.0", refused}}}
	m.send(a, "start", "")
	m.await("the address in the network", func() bool {
		b, found := m.backends["host-web-a"]
		return found && *b.Addr == "127.0.0.1:"+m.port
	})
}

func TestAddresses(t *testing.T) {
	const networks = `"Networks":{"shop_b":{"IPAddress":"172.19.0.2"},"a":{"IPAddress":"172.18.0.2"},"none":{}}`
	const published = `"Ports":{"80/tcp":[{"HostIp":"0.0.0.0","HostPort":"81"},{"HostIp":"::","HostPort":"81"}]},`
	for _, tc := range []struct{ name, settings, label, machine, want string }{
		{"networks by name", networks, "", "10.0.0.1", "[{172.18.0.2:80 true} {172.19.0.2:80 true}]"},
		{"published beside a POP", published + networks, "", "127.0.0.1", "[{127.0.0.1:81 true} {172.18.0.2:80 true} {172.19.0.2:80 true}]"},
		{"published on another machine", published + networks, "", "10.0.0.1", "[{10.0.0.1:81 false} {172.18.0.2:80 true} {172.19.0.2:80 true}]"},
		{"label", published + networks, "a", "127.0.0.1", "[{172.18.0.2:80 true}]"},
		{"label without the project", published + networks, "b", "127.0.0.1", "[{172.19.0.2:80 true}]"},
		{"network of the host", `"Networks":{"host":{}}`, "", "10.0.0.1", "[{10.0.0.1:80 false}]"},
	} {
		d := parseDetails(t, `{"NetworkSettings":{`+tc.settings+`}}`)
		d.Config.Labels = map[string]string{"edgeproxy.network": tc.label, "com.docker.compose.project": "shop"}
		if got := fmt.Sprint(d.addresses("80", tc.machine)); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

func TestStopSignals(t *testing.T) {
	for stopSignal, want := range map[string]string{"": "9 15", "SIGQUIT": "3 9", "int": "2 9", "3": "3 9"} {
		got := slices.DeleteFunc(strings.Fields("1 2 3 9 15"), func(number string) bool { return !stops(number, stopSignal) })
		if strings.Join(got, " ") != want {
			t.Errorf("stop signal %q: %v stop the container, want %s", stopSignal, got, want)
		}
	}
}
