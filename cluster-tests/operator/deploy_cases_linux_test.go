package operator

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func echoAsWebSocket(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	_, _ = io.Copy(conn, conn) // until the client closes
}

// deployStage is a mesh of two POPs, and a machine for apps that both reach. Each app has a port of the POPs, and ten of that machine.
type deployStage struct {
	*harness.Mesh
	network   *harness.Network
	near, far *harness.POP // the pipeline runs at near, and visitors come to far
	port      int          // of the latest app
}

func planDeployStage(t *testing.T) *deployStage {
	m, network := harness.PlanNetMesh(t, 2, "EDGEPROXY_HEALTH_CHECK=tcp interval=300ms timeout=5s")
	return &deployStage{Mesh: m, network: network, near: m.POPs[0], far: m.POPs[1], port: 3000}
}

func (s *deployStage) addService(t *testing.T, app, flags string) {
	s.port += 10
	harness.MustRunAt(t, s.near, "service add %s --http --mode tcp --listen :%d %s", app, s.port, flags)
}

// start runs a version at the app's first port, or at a later one.
func (s *deployStage) start(t *testing.T, offset int, name, broken string) (stop func()) {
	return startVersion(t, "", s.addr(offset), name, broken)
}

func (s *deployStage) addr(offset int) string {
	return fmt.Sprint(s.network.HostAddr(), ":", s.port+offset)
}
func (s *deployStage) listen() string { return fmt.Sprint(s.network.Addr(1), ":", s.port) }

// addApp adds a service whose version v1 serves. It returns the arguments of a deploy to the next port.
func (s *deployStage) addApp(t *testing.T, app, serviceFlags, backendFlags string) (args string) {
	s.addService(t, app, serviceFlags)
	s.start(t, 0, "v1", "")
	harness.MustRunAt(t, s.near, "backend add %s-1 --app %[1]s --region sa --pop= --addr %s --wait 60s %s", app, s.addr(0), backendFlags)
	return fmt.Sprintf("%s --port %d --watch 1s", app, s.port+1)
}

func (s *deployStage) expectResponse(t *testing.T, text string) {
	t.Helper()
	s.visitor(t).Expect(t, "http://shop.test/orders", "a book", "200 OK", text)
}

// visitor keeps no connection, which would hold up a drain at a TCP service.
func (s *deployStage) visitor(t *testing.T) harness.Visitor {
	v := harness.NewVisitor(t, s.listen(), false)
	v.Transport.DisableKeepAlives = true
	return v
}

func TestWhatADeployMeets(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	s := planDeployStage(t)
	s.Start(t)
	t.Run("a backend without a check must accept a connection", s.deployWithoutCheck)
	for name, c := range map[string]crashCase{
		"is down":             {app: "checked", state: "down"},
		"is down, and strict": {app: "strict", serviceFlags: "--checks strict", state: "down"},
		"is ejected":          {app: "unchecked", backendFlags: "--health-check off", state: "ejected"},
		"is an outlier":       {app: "outlier", fault: "fails", state: "ejected"},
		"hangs up":            {app: "hollow", serviceFlags: "--http=false", backendFlags: "--health-check off", fault: "hangs up", state: "hangs up early"},
	} {
		t.Run("the fix of a backend that "+name, func(t *testing.T) { s.deployAfterCrash(t, c) })
	}
	t.Run("a primary is refused", func(t *testing.T) {
		expectDeploy(t, s.near, s.addApp(t, "primary", "--checks primary", ""), "not switched", "--checks primary")
	})
	t.Run("sleepers are woken", s.deploySleepers)
	t.Run("an open WebSocket", s.deployWithWebSocket)
	t.Run("a dead POP", s.deployWithDeadPOP) // the last, because it kills the POPs
}

func (s *deployStage) deployWithoutCheck(t *testing.T) {
	args := s.addApp(t, "plain", "", "--health-check off")
	if got := expectDeploy(t, s.near, args+" --wait 1s", "not switched", "refused"); len(got.Idle) > 0 {
		t.Errorf("the copy stays: %+v", got.Idle)
	}
	crash := s.start(t, 1, "v2", "")
	expectDeploy(t, s.near, args+" --watch 0", "released")
	s.expectResponse(t, "v2")
	crash()
	expectDeploy(t, s.far, "plain --watch 1s", "taken back", "fails its check").expectServing(t, "plain-1")
	s.expectResponse(t, "v1")
}

// crashCase is a way in which one of two new backends fails.
type crashCase struct {
	app, serviceFlags, backendFlags string
	fault                           string // the version that fails its requests; "": nothing listens
	state                           string // that the backend then has
}

// deployAfterCrash has a pipeline's token, and standing backends for the new version.
func (s *deployStage) deployAfterCrash(t *testing.T, c crashCase) {
	s.addApp(t, c.app, c.serviceFlags, c.backendFlags)
	for i := 1; i <= 2; i++ {
		harness.MustRunAt(t, s.near, "backend add %s-new%d --app %[1]s --region sa --pop= --addr %[3]s --drained %s", c.app, i, s.addr(i), c.backendFlags)
	}
	token := strings.TrimSpace(s.near.MustRun(t, "token", "add", c.app, "--role", "deploy", "--app", c.app))
	args := fmt.Sprintf("%s %[1]s-new* --token %s --watch 1s --wait 8s", c.app, token)
	stop := s.start(t, 1, "v2", "")
	s.start(t, 2, "v2", "")
	expectDeploy(t, s.near, args+" --watch 0", "released")
	stop()
	if c.fault != "" {
		stop = s.start(t, 1, c.fault, "/")
	}
	visitor := s.visitor(t)
	s.far.WaitFor(t, func() error {
		for range 5 {
			_ = visitor.Check("http://shop.test/", "a book") // some fail
		}
		return s.far.CheckState(c.app+"-new1", c.state)
	})
	expectDeploy(t, s.near, fmt.Sprintf("%s %[1]s-1 --token %s --watch 0", c.app, token), "released")
	s.expectResponse(t, "v1")
	stop()
	expectDeploy(t, s.near, args+" --wait 1s", "not switched", c.app+"-new1")

	s.start(t, 1, "v3", "")
	expectDeploy(t, s.near, args, "released")
	s.far.WaitFor(t, func() error { return visitor.Check("http://shop.test/", "a book", "v3") })
}

func (s *deployStage) deploySleepers(t *testing.T) {
	s.addService(t, "model", "--wait 60s")
	old, next := harness.NewSleeper(t, "model-v1", s.network.HostAddr()), harness.NewSleeper(t, "model-v2", s.network.HostAddr())
	old.RunAgent(t, s.near, "model")
	next.RunAgent(t, s.near, "model")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, s.POPs, old.ID, "asleep")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, s.POPs, next.ID, "asleep")
	for _, sleeper := range []*harness.Sleeper{next, old} { // the second is a rollback, to a drained one
		harness.Eventually(t, harness.WaitTimeout, sleeper.CheckStopped)
		starts := sleeper.Starts()
		expectDeploy(t, s.far, "model --watch 1s --wait 20s "+sleeper.ID, "released").expectServing(t, sleeper.ID)
		if sleeper.Starts() == starts {
			t.Errorf("%s was released without a start", sleeper.ID)
		}
		s.expectResponse(t, sleeper.ID)
	}
}

func (s *deployStage) deployWithWebSocket(t *testing.T) {
	args := s.addApp(t, "chat", "", "")
	conn := harness.ClientsOf(s.listen()).Connect(t, []byte("GET /socket HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"))
	if res, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		t.Fatal(res, err)
	}
	s.start(t, 1, "v2", "")
	harness.MustRunAt(t, s.near, "backend add chat-2 --app chat --region sa --pop= --addr %s --drained", s.addr(1))
	first := expectDeploy(t, s.near, args+" --wait 3s", "unfinished", "chat-1 at POP "+s.far.Node, "connections: 1", "WebSockets")
	s.expectResponse(t, "v2")
	conn.Close()
	if second := expectDeploy(t, s.far, args, "released"); second.Change == "" || second.Change != first.Change {
		t.Errorf("the runs name the switches %q and %q", first.Change, second.Change)
	}
}

func (s *deployStage) deployWithDeadPOP(t *testing.T) {
	s.addService(t, "shop", "")
	for _, p := range s.POPs {
		startVersion(t, p.Netns, "127.0.0.1:4000", "v1", "")
		harness.MustRunAt(t, p, "backend add shop-%s --app shop --addr 127.0.0.1:4000 --wait 60s", p.Setting("EDGEPROXY_REGION"))
	}
	s.far.Kill(t)
	s.near.WaitFor(t, func() error { return s.near.CheckMember(s.far.Node, "failed") })
	startVersion(t, s.near.Netns, "127.0.0.1:4001", "v2", "")
	expectDeploy(t, s.near, "shop --port 4001 --watch 1s --wait 3s", "unfinished", "POP "+s.far.Node+" does not respond")
	harness.NewVisitor(t, net.JoinHostPort(s.network.Addr(0), fmt.Sprint(s.port)), false).Expect(t, "http://shop.test/", "", "v2")

	s.near.MustRun(t, "pop", "forget", s.far.Node)
	expectDeploy(t, s.near, "shop --port 4001 --watch 1s --wait 10s", "released")
	addr := s.near.APIAddr()
	s.near.Kill(t)
	expectDeploy(t, s.near, "shop --port 4001 --wait 1s --api "+addr, "unfinished")
}

func TestDeployBesideTheLastReleaseNeedsWatch0(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	s := planDeployStage(t)
	s.far.Program = harness.BuildLastRelease(t)
	s.Start(t)
	args := s.addApp(t, "web", "", "")
	s.start(t, 1, "v2", "")
	code, _, refusal := s.near.Run(t, "token", "add", "ci", "--role", "deploy", "--app", "web")
	if code != 1 || !strings.Contains(refusal, "not supported by POP "+s.far.Node) {
		t.Errorf("token add exits with %d: %s", code, refusal)
	}
	expectDeploy(t, s.near, args, "not switched", "POP "+s.far.Node, "--watch 0")
	s.expectResponse(t, "v1")
	expectDeploy(t, s.near, args+" --watch 0 --wait 20s", "released")
	s.expectResponse(t, "v2")
}
