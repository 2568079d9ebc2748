package operator

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// singleFault is one fault in a mesh that has worked.
type singleFault struct {
	inject  func(*testing.T, *fiveApps)
	cause   string   // words of the first line of the first warning
	effects []string // words of that warning, for which the test waits; the first ones are in its text
	undoes  bool     // status offers an undo, and it repairs all apps; otherwise it offers none

	hasNoCommand bool // the remedy is not one of edgeproxy
}

var singleFaults = map[string]singleFault{
	"dead-machine": {
		inject:  func(t *testing.T, m *fiveApps) { m.far.Signal(t, syscall.SIGSTOP) },
		cause:   "does not answer; check its machine",
		effects: []string{"blog: no backend can serve", "wiki: no backend can serve", "requests failed", "shop: 1 of 2"},
	},
	"cut": {
		inject:  func(t *testing.T, m *fiveApps) { m.network.Cut(t, []int{0}, []int{1}) },
		cause:   "does not answer; check its machine and its network",
		effects: []string{"blog: no backend can serve", "wiki: no backend can serve", "requests failed", "shop: 1 of 2"},
	},
	"dead-backend": {
		inject:  func(_ *testing.T, m *fiveApps) { m.servers["docs-1"].Close() },
		cause:   "docs: ",
		effects: []string{"docs-1 (down: connection refused)", "requests failed"},
	},
	"bad-release": {
		inject: func(t *testing.T, m *fiveApps) {
			m.near.MustRun(t, "backend", "add", "next-1", "--app", "next", "--pop", m.near.Node, "--addr", m.serve(t, "next-1", "/orders"))
			m.near.MustRun(t, "service", "set", "docs", "--to", "next")
			m.near.MustRun(t, "backend", "drain", "docs-1")
		},
		cause: "docs: ", effects: []string{"for writes to /orders", "status 5xx", "after the change", "edgeproxy undo"}, undoes: true,
	},
	"bad-canary": {
		inject: func(t *testing.T, m *fiveApps) {
			m.near.MustRun(t, "backend", "add", "next-1", "--app", "next", "--pop", m.near.Node, "--addr", m.serve(t, "next-1", everyPath))
			m.near.MustRun(t, "service", "set", "docs", "--to", "docs=50,next=50")
		},
		cause: "the change", effects: []string{"next-1 fails most of its clients", "has sent clients to app next", "edgeproxy undo"}, undoes: true,
	},
	"wrong-change": {
		inject: func(t *testing.T, m *fiveApps) {
			m.near.MustRun(t, "backend", "set", "docs-1", "--addr", m.network.HostAddr()+":1")
		},
		cause: "docs: ", effects: []string{"a change took 1 of 1 backends out of service", "requests failed"}, undoes: true,
	},
	"expired-token": {
		inject: func(t *testing.T, m *fiveApps) {
			m.near.SQL(t, fmt.Sprintf("INSERT INTO options VALUES ('tokens/agents/restrict_until_ms', '%d')", time.Now().UnixMilli()))
		},
		cause: "token agents", effects: []string{"expired at", "chat: no backend can serve", "requests failed"},
	},
	"full-disk": {
		inject: func(t *testing.T, m *fiveApps) { m.keepDiskFull(t) },
		cause:  "cannot store changes", effects: []string{"disk is full"}, hasNoCommand: true,
	},
}

// TestFirstWarningNamesTheFault: status begins with the cause of a single fault, and none of its commands makes anything worse.
func TestFirstWarningNamesTheFault(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nftables"))
	for name, fault := range singleFaults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := startFiveApps(t)
			fault.inject(t, m)
			harness.WaitForWarning(t, m.near, true, fault.effects[0]) // costs less than the command
			var all string
			m.near.WaitFor(t, func() error {
				all, _, _ = strings.Cut(m.near.MustRun(t, "status"), "\nnode ")
				first := firstWarning.FindString(all)
				line, _, _ := strings.Cut(strings.TrimSpace(first), "\n")
				if !strings.Contains(line, fault.cause) || !harness.ContainsAll(first, fault.effects) {
					return fmt.Errorf("want a first warning that begins with %q and has %q:\n%s", fault.cause, fault.effects, all)
				}
				return nil
			})
			if offers := strings.Contains(all, "edgeproxy undo"); offers != fault.undoes {
				t.Errorf("want an undo: %t\n%s", fault.undoes, all)
			}
			working := m.workingRequests(visitorRequests())
			if len(working) < len(visitorRequests())/2 {
				t.Fatalf("only these requests work after a single fault: %v", working)
			}
			var commands sync.WaitGroup // a probe of a dead app waits for its timeout
			offered := offeredCommand.FindAllStringSubmatch(all, -1)
			if hasNone := len(offered) == 0; hasNone != fault.hasNoCommand {
				t.Errorf("status offers the commands %q:\n%s", offered, all)
			}
			for _, match := range offered {
				commands.Go(func() { m.runOffered(t, match[1], working) })
			}
			commands.Wait()
			if !fault.undoes {
				m.waitUntilServed(t, working, "after the commands of status")
				return
			}
			m.waitUntilServed(t, visitorRequests(), "after the undo")
			m.near.WaitFor(t, func() error {
				if code, stdout, _ := m.near.Run(t, "status", "--fail-on", "outage"); code != 0 {
					return fmt.Errorf("the outage outlasts the undo:\n%s", stdout)
				}
				return nil
			})
		})
	}
}

var (
	firstWarning   = regexp.MustCompile(`(?m)^  \S.*\n(    .*\n)*`)
	offeredCommand = regexp.MustCompile(`(?m)^ +(?:sudo )?edgeproxy (.*)$`)
)

// fiveApps is a mesh of two POPs with steady visitors at the near one. The apps blog and wiki are behind the far POP, shop is
// behind both, and docs behind the near one. An agent registers the backend of chat.
type fiveApps struct {
	*harness.Mesh
	network   *harness.Network
	near, far *harness.POP
	servers   map[string]*httptest.Server // by backend
	client    *http.Client
}

// appNames are in the order of their ports, from firstAppPort on.
var appNames = []string{"shop", "blog", "wiki", "docs", "chat"}

const firstAppPort = 8000

func startFiveApps(t *testing.T) *fiveApps {
	m := &fiveApps{servers: map[string]*httptest.Server{}, client: &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}}
	m.Mesh, m.network = harness.PlanNetMesh(t, 2, "EDGEPROXY_HEALTH_CHECK=tcp interval=1s", "EDGEPROXY_HEARTBEAT_TTL_SECS=6")
	m.near, m.far = m.POPs[0], m.POPs[1]
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_TRUSTED_FORWARDERS", m.network.HostAddr())
	}
	m.far.MoveToSmallDisk(t)
	m.Start(t)
	file := "services:\n"
	for i, app := range appNames {
		file += fmt.Sprintf("  %s: {mode: tcp, http: true, listen: ':%d'}\n", app, firstAppPort+i)
	}
	file += "backends:\n"
	for id, pop := range map[string]*harness.POP{"shop-1": m.near, "shop-2": m.far, "blog-1": m.far, "wiki-1": m.far, "docs-1": m.near} {
		app, _, _ := strings.Cut(id, "-")
		file += fmt.Sprintf("  %s: {app: %s, region: %s, pop: %s, addr: '%s'}\n", id, app, pop.Setting("EDGEPROXY_REGION"), pop.Node, m.serve(t, id, ""))
	}
	path := filepath.Join(t.TempDir(), "mesh.yaml")
	harness.Overwrite(t, path, []byte(file))
	m.near.MustRun(t, "apply", path)
	token := strings.TrimSpace(m.near.MustRun(t, "token", "add", "agents", "--role", "agent"))
	harness.StartAgentWithToken(t, "chat-1", token, "--app", "chat", "--region", "sa", "--addr", m.serve(t, "chat-1", ""), "--pop", m.near.API)
	for _, app := range []string{"blog", "docs", "chat"} { // status must not blame these changes
		m.near.MustRun(t, "service", "set", app, "--max-connections", "5000")
	}
	m.waitUntilServed(t, visitorRequests(), "before the fault")
	var visitors sync.WaitGroup
	t.Cleanup(visitors.Wait)
	for _, r := range visitorRequests() {
		for client := range regularVisitors {
			m.visit(r, client)
		}
		visitors.Go(func() { m.keepVisiting(t, r) })
	}
	harness.WaitForWarning(t, m.near, false)
	t.Cleanup(func() { m.far.Kill(t) }) // a stop would wait for the other POP
	t.Cleanup(func() { m.near.Kill(t) })
	return m
}

const everyPath = "*"

// serve starts the server of a backend, which fails one path or everyPath, and returns its address.
func (m *fiveApps) serve(t *testing.T, id, brokenPath string) string {
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == brokenPath || brokenPath == everyPath {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}
	s := &httptest.Server{Listener: harness.ListenAt(t, m.network.HostAddr()), Config: &http.Server{Handler: http.HandlerFunc(handler)}}
	s.Start()
	t.Cleanup(s.Close)
	m.servers[id] = s
	return s.Listener.Addr().String()
}

// keepDiskFull fills the far POP's disk, and changes a row each second. It also fills the room that a checkpoint frees.
func (m *fiveApps) keepDiskFull(t *testing.T) {
	m.NoBarrier = true
	m.far.SetDiskFull(t, true)
	log, err := os.Create(filepath.Join(m.far.Dir, "runaway.log"))
	if err != nil {
		t.Fatal(err)
	}
	var writer sync.WaitGroup
	t.Cleanup(writer.Wait)
	writer.Go(func() {
		defer log.Close()
		for limit := 1000; loops.Sleep(t.Context(), time.Second); limit++ {
			_, _ = log.Write(make([]byte, 1<<20)) // it fails when the disk is full
			if err := m.near.Change(http.MethodPatch, "services/wiki", fmt.Sprintf(`{"max_connections":%d}`, limit)); err != nil {
				t.Error(err)
			}
		}
	})
}

// runOffered runs a command of status as an operator does who pastes it. Only the probe of an app that lacks a working request may fail.
func (m *fiveApps) runOffered(t *testing.T, command string, working []visitorRequest) {
	if strings.HasPrefix(command, "undo ") {
		command += " --yes"
	}
	command, _, _ = strings.Cut(command, "#")
	code, stdout, stderr := m.near.Run(t, strings.Fields(strings.ReplaceAll(command, "'", ""))...)
	isProbedAndFails := func(r visitorRequest) bool { return command == "probe "+r.app && !slices.Contains(working, r) }
	if mayFail := code == 1 && slices.ContainsFunc(visitorRequests(), isProbedAndFails); code != 0 && !mayFail {
		t.Errorf("%s exits with %d:\n%s%s", command, code, stdout, stderr)
	}
}

// visitorRequest is a request that visitors send to an app.
type visitorRequest struct{ app, method, path string }

func visitorRequests() (all []visitorRequest) {
	for _, app := range appNames {
		all = append(all, visitorRequest{app, http.MethodGet, "/"}, visitorRequest{app, http.MethodPost, "/orders"})
	}
	return all
}

const regularVisitors = 7

// visit sends a request as one of the regular visitors, and reports whether it is served.
func (m *fiveApps) visit(r visitorRequest, client int) bool {
	addr := net.JoinHostPort(m.network.Addr(0), fmt.Sprint(firstAppPort+slices.Index(appNames, r.app)))
	request, _ := http.NewRequest(r.method, "http://"+addr+r.path, nil) // the URL is valid
	request.Header.Set("X-Forwarded-For", fmt.Sprint("203.0.113.", 1+client%regularVisitors))
	response, err := m.client.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return err == nil && response.StatusCode == http.StatusOK
}

// keepVisiting sends a request twice a second until the test ends.
func (m *fiveApps) keepVisiting(t *testing.T, r visitorRequest) {
	for client := 0; loops.Sleep(t.Context(), time.Second/2); client++ {
		m.visit(r, client)
	}
}

// workingRequests returns those of the requests that are served now.
func (m *fiveApps) workingRequests(all []visitorRequest) []visitorRequest {
	served := make([]visitorRequest, len(all))
	var visits sync.WaitGroup
	for i, r := range all {
		visits.Go(func() {
			if m.visit(r, 0) {
				served[i] = r
			}
		})
	}
	visits.Wait()
	return slices.DeleteFunc(served, func(r visitorRequest) bool { return r == visitorRequest{} })
}

func (m *fiveApps) waitUntilServed(t *testing.T, want []visitorRequest, when string) {
	t.Helper()
	m.near.WaitFor(t, func() error {
		if got := m.workingRequests(want); len(got) < len(want) {
			return fmt.Errorf("%s only %v are served, want %v", when, got, want)
		}
		return nil
	})
}
