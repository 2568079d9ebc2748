package backends

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// sleepStage is a worker that only the POP home may reach. Its clients come to the POP far.
type sleepStage struct {
	t            *testing.T
	pops         []*harness.POP
	home, far    *harness.POP
	worker       *harness.Sleeper
	agent        *harness.Agent
	host, listen string // the address of the workers' machine, and that of the service at far
}

// newSleepStage gives the service a port of each POP's machine, and waits until the worker is asleep.
func newSleepStage(t *testing.T, serviceFlags string, agentFlags ...string) *sleepStage {
	m, network := harness.PlanNetMesh(t, 2)
	for _, p := range m.POPs {
		p.MoveToSmallDisk(t)
	}
	m.Start(t)
	s := &sleepStage{t: t, pops: m.POPs, home: m.POPs[0], far: m.POPs[1], host: network.HostAddr(), listen: network.Addr(1) + ":8000"}
	s.worker = harness.NewSleeper(t, "model-1", s.host)
	harness.MustRunAt(t, s.home, "service add model --listen :8000 --mode tcp --wait 60s %s", serviceFlags)
	s.agent = s.worker.RunAgent(t, s.home, "model", append([]string{"--private"}, agentFlags...)...)
	s.awaitSleep()
	return s
}

func (s *sleepStage) awaitState(state string) {
	s.t.Helper()
	harness.WaitForStateOnAll(s.t, harness.WaitTimeout, s.pops, s.worker.ID, state)
}

func (s *sleepStage) awaitSleep() {
	s.t.Helper()
	harness.Eventually(s.t, harness.WaitTimeout, s.worker.CheckStopped)
	s.awaitState("asleep")
}

// send connects, and sends the beginning of a request or all of it.
func (s *sleepStage) send(text string) net.Conn {
	s.t.Helper()
	conn, err := net.Dial("tcp", s.listen)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { conn.Close() })
	fmt.Fprint(conn, text)
	return conn
}

func request(methodAndPath string) string {
	return methodAndPath + " HTTP/1.1\r\nHost: example.com\r\n\r\n"
}

// expectServed reads a response, which must be the worker's.
func (s *sleepStage) expectServed(conn net.Conn) http.Header {
	s.t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(harness.StartupTimeout)) // fails only if conn is closed
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		s.t.Fatal(err)
	}
	if body, _ := io.ReadAll(res.Body); string(body) != s.worker.ID {
		s.t.Fatalf("%s: %s, want the response of %s", res.Status, body, s.worker.ID)
	}
	return res.Header
}

func (s *sleepStage) expectStarts(want int) {
	s.t.Helper()
	if got := s.worker.Starts(); got != want {
		s.t.Fatalf("%d starts, want %d", got, want)
	}
}

// TestSleepingWebApp: a request at one POP starts a worker that only the other reaches, and an operator sees that. Neither the
// fallback nor the app of if_missing takes the request, and an upgrade loses none.
func TestSleepingWebApp(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	s := newSleepStage(t, "--http --buffer --cache --fallback sorry")
	for _, app := range []string{"sorry", "other"} {
		harness.MustRunAt(t, s.home, "backend add %s --app %s --addr 127.0.0.1:9 --health-check off", app, app)
	}
	harness.MustRunAt(t, s.home, "route set model /files --if-missing other --wait 60s")
	harness.MustRunAt(t, s.home, "route set model /closed --allow 192.0.2.0/24 --wait 60s")
	if res, err := http.Get("http://" + s.listen + "/closed"); err != nil || res.Body.Close() != nil || res.StatusCode != http.StatusForbidden {
		t.Fatalf("a refused client: %v, %v", res, err)
	}
	harness.ExpectOutput(t, s.far, "explain 192.0.2.7 --app model", "has to wait", "model-1 is asleep")
	harness.ExpectOutput(t, s.far, "status --fail-on risk", "1 asleep")
	s.expectStarts(0)

	s.worker.Loading.Lock()
	conn := s.send(request("GET /files/a"))
	s.awaitState("starting")
	harness.ExpectOutput(t, s.far, "top --once", "starting")
	s.worker.Loading.Unlock()
	s.expectServed(conn)
	s.awaitSleep()
	harness.ExpectOutput(t, s.far, "requests --app model", "for a start)")
	if waits := s.far.Metric(t, "edgeproxy_start_waits_total", "app", "model"); waits != 1 {
		t.Errorf("the metric has %g waits for a start, want 1", waits)
	}

	s.expectServed(s.send(request("GET /page")))
	s.awaitSleep() // the page expires meanwhile
	s.worker.Loading.Lock()
	s.far.WaitFor(t, func() error { // such a request waits for only half a second, which a busy agent can miss
		harness.ExpectWords(t, s.expectServed(s.send(request("GET /page"))).Get("Cache-Status"), "the app is starting")
		return s.far.CheckState(s.worker.ID, "starting")
	})

	waiting := s.send(request("POST /job"))
	s.far.WaitFor(t, func() error { return checkEqual(s.far.Status(t).AwaitingStart, 1) })
	go func() {
		defer s.worker.Loading.Unlock()
		_ = harness.WaitFor(harness.WaitTimeout, func() error { return s.far.Log.CheckLine("upgrading: waiting for the clients") }) // otherwise the next check fails
	}()
	harness.ExpectOutput(t, s.far, "pop upgrade", "until a sleeping backend has started for 1 client")
	s.far.FollowUpgrade(t)
	s.expectServed(waiting)
	s.awaitSleep()

	late := s.send("POST /job HTTP/1.1\r\nHost: example.com\r\nContent-Length: 1\r\n\r\n") // of the old process, which gets no rows
	s.far.WaitForConnections(t, 1)
	s.far.Upgrade(t)
	fmt.Fprint(late, ".")
	s.expectServed(late)
	s.awaitSleep()
	s.expectStarts(4)
}

func checkEqual(got, want int64) error {
	if got != want {
		return fmt.Errorf("got %d, want %d", got, want)
	}
	return nil
}

// TestSleepingTCPServer: an idle connection keeps a worker awake, and a failed start is a warning until one succeeds. The
// commands get nothing of the agent's settings, and no token of another app can ask for them.
func TestSleepingTCPServer(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	s := newSleepStage(t, "")
	conn := s.send(request("GET /"))
	s.expectServed(conn)
	idle := harness.NewSleeper(t, "idle-1", s.host)
	dir := t.TempDir()
	start := fmt.Sprintf("env >%s/env; [ -e %[1]s/mended ] || { echo no GPU is free >&2; exit 7; }; %s", dir, idle.StartCommand())
	idle.RunAgent(t, s.home, "idle", "--private", "--start", start)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, s.pops, idle.ID, "asleep")

	harness.AwaitReason(t, s.far, "backend enable idle-1", "no GPU is free")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, s.pops, idle.ID, "asleep")
	harness.WaitForWarning(t, s.far, true, "idle-1", "start failed (exit status 7): no GPU is free")
	harness.Overwrite(t, dir+"/mended", nil)
	harness.ExpectOutput(t, s.far, "backend enable idle-1 --wait 2m", "idle-1 is up at every POP")
	harness.WaitForWarning(t, s.far, false, "start failed")
	if env, err := os.ReadFile(dir + "/env"); err != nil || strings.Contains(string(env), "EDGEPROXY_") {
		t.Errorf("the start command has got the variables %s, %v", env, err)
	}
	token := strings.TrimSpace(s.home.MustRun(t, "token", "add", "other", "--role", "agent", "--app", "other"))
	for _, path := range []string{"/api/v1/sleep/idle-1", "/api/v1/backends/idle-1/wake"} {
		if a := s.home.MustRequest(t, "POST", path, `{"state":"stopped","after_ms":1000}`, "Authorization: Bearer "+token); a.Code != http.StatusForbidden {
			t.Errorf("%s with the token of another app: %d %s", path, a.Code, a.Body)
		}
	}

	harness.Eventually(t, harness.WaitTimeout, idle.CheckStopped) // so the other one has been quiet for longer than its time
	fmt.Fprint(conn, request("GET /"))
	s.expectServed(conn)
	if err := s.agent.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.agent.WaitForExit(t, 0, "unregistered")
	fmt.Fprint(conn, request("GET /"))
	s.expectServed(conn)
	s.expectStarts(1)
}

// TestAgentFinishesItsStop: SIGHUP waits for a stop that is under way. Otherwise the next agent would send clients to a
// backend that is about to end.
func TestAgentFinishesItsStop(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, worker, hold := harness.StartPOP(t, nil), harness.NewSleeper(t, "model-1", "127.0.0.1"), t.TempDir()
	stop := fmt.Sprintf("echo stopping; while [ -e %s ]; do sleep 0.05; done; %s", hold, worker.StopCommand())
	agent := worker.RunAgent(t, p, "model", "--stop", stop)
	p.WaitFor(t, func() error { return p.CheckState(worker.ID, "asleep") })
	harness.MustRunTool(t, "sh", "-c", worker.StartCommand()) // by hand, and the agent stops it all the same
	harness.Eventually(t, harness.WaitTimeout, func() error { return agent.Log.CheckLine("stopping") })
	if err := agent.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error { return agent.Log.CheckLine("waiting for the stop command") })
	if err := os.Remove(hold); err != nil {
		t.Fatal(err)
	}
	agent.WaitForExit(t, 0)
	if err := errors.Join(worker.CheckStopped(), p.CheckState(worker.ID, "asleep")); err != nil {
		t.Error(err)
	}
}

// TestStaticTwinOfASleeper: status says what to do about the backend that "expose" has added at a sleeper's address.
func TestStaticTwinOfASleeper(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, worker := harness.StartPOP(t, nil), harness.NewSleeper(t, "model-1", "127.0.0.1")
	p.MustRun(t, "backend", "add", "exposed", "--app", "model", "--addr", worker.Addr, "--health-check", "tcp")
	worker.RunAgent(t, p, "model")
	harness.WaitForWarning(t, p, true, "exposed (the sleeping backend model-1 has the same address, so remove this one)")
}
