package backends

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestPrimaryMoves: sessions at the former address end, and a change that keeps the address ends none.
func TestPrimaryMoves(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p := harness.StartPOP(t, nil, relay, longBackendWait)
		p.MustRun(t, "service", "add", "db", "--checks", "primary", "--health-check", "tcp interval=200ms")
		p.MustRun(t, "backend", "add", "db-1", "--app", "db", "--addr", harness.StartBackend(t, "first", "sa").Addr.String(), "--wait", "30s")
		old := p.ConnectToBackend(t, "")
		p.MustRun(t, "backend", "set", "db-1", "--addr", harness.StartBackend(t, "second", "sa").Addr.String())
		current := p.ConnectToBackend(t, "") // it waits for the check of the new address
		expectCut(t, old, harness.WaitTimeout)
		p.MustRun(t, "backend", "set", "db-1", "--weight", "3")
		if current.CheckAlive(t); current.Backend != "second" {
			t.Errorf("after the move a client gets %s", current.Backend)
		}
		p.MustRun(t, "backend", "remove", "db-1")
		p.MustRun(t, "backend", "add", "db-2", "--app", "db", "--addr", harness.StartBackend(t, "third", "sa").Addr.String())
		expectCut(t, current, harness.WaitTimeout)
	})
}

// TestPrimaryOfHTTPServiceMoves: a request that the former address is still answering ends.
func TestPrimaryOfHTTPServiceMoves(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, listen := harness.StartPOP(t, nil), harness.FreeAddress(t)
	stream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(stream.Close)
	p.MustRun(t, "service", "add", "db", "--checks", "primary", "--http", "--mode", "tcp", "--listen", listen)
	p.MustRun(t, "backend", "add", "db-1", "--app", "db", "--addr", stream.Listener.Addr().String(), "--wait", "30s")
	answer, err := (&http.Client{Timeout: harness.WaitTimeout}).Get("http://" + listen)
	if err != nil || answer.StatusCode != http.StatusOK {
		t.Fatal(answer, err)
	}
	defer answer.Body.Close()
	p.MustRun(t, "backend", "set", "db-1", "--addr", harness.StartBackend(t, "second", "sa").Addr.String())
	if _, err := io.ReadAll(answer.Body); err == nil || os.IsTimeout(err) {
		t.Errorf("the request was not cut: %v", err)
	}
}

// TestPolicyPrimaryByName: a name has two addresses. Only the one that passes gets clients, and sessions at the other
// end, also those in an old process and those through another POP.
func TestPolicyPrimaryByName(t *testing.T) {
	needs.Declare(t, needs.Root)
	for _, name := range []string{"direct", "through a POP"} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			server, m := startOneNameDNS(t), harness.PlanMesh(t, 2, longBackendWait)
			for _, p := range m.POPs {
				server.useFor(t, p)
			}
			m.Start(t)
			hosts, port, checkPort := []string{testkit.NewHost(), testkit.NewHost()}, uint16(0), uint16(0)
			var checks []*roleCheck
			for i, host := range hosts {
				ln, checkLn := listenAtPort(t, host, &port), listenAtPort(t, host, &checkPort)
				harness.ServeBackend(t, fmt.Sprint("server-", i), "sa", ln)
				checks = append(checks, serveRoleCheck(t, checkLn, i == 1, "200ms"))
			}
			server.addr.Store(strings.Join(hosts, " "))
			m.POPs[0].MustRun(t, "service", "add", "db", "--checks", "primary")
			pop := map[string]string{"through a POP": m.POPs[0].Node}[name]
			m.POPs[0].MustRun(t, "backend", "add", "db", "--app", "db", "--addr", fmt.Sprint("db:", port), checks[0].flag, "--pop", pop, "--wait", "30s")
			sessions := []*harness.ClientConn{m.POPs[1].ConnectToBackend(t, "")}
			m.POPs[0].Upgrade(t) // it has no clients of its own
			sessions = append(sessions, m.POPs[1].ConnectToBackend(t, ""))
			m.POPs[1].Upgrade(t)
			sessions = append(sessions, m.POPs[0].ConnectToBackend(t, ""), m.POPs[1].ConnectToBackend(t, ""))
			for _, s := range sessions {
				if s.CheckAlive(t); s.Backend != "server-1" {
					t.Errorf("a client gets %s", s.Backend)
				}
			}
			checks[0].passes.Store(true)
			server.addr.Store(hosts[0]) // the former server still passes, so no verdict ends its sessions
			for _, s := range sessions {
				expectCut(t, s, harness.WaitTimeout)
			}
			server.addr.Store(strings.Join(hosts, " "))
			checks[0].passes.Store(false)
			waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckBackend("", "server-1") })
		})
	}
}

// listenAtPort listens at a port of host. If the port is 0, it sets it.
func listenAtPort(t *testing.T, host string, port *uint16) net.Listener {
	ln, err := net.Listen("tcp", netip.AddrPortFrom(netip.MustParseAddr(host), *port).String())
	if err != nil {
		t.Fatal(err)
	}
	*port = harness.AddrOf(ln).Port()
	return ln
}

// TestContainerWaitsForItsAgent: after a start of its POP, a local backend gets no clients until its next heartbeat.
// An upgrade holds none back.
func TestContainerWaitsForItsAgent(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8", "EDGEPROXY_BACKEND_WAIT_SECS=0")
	const id = "eu-web-0123ab"
	p.MustRequest(t, "POST", "/api/v1/register", fmt.Sprintf(`{"id":%q,"app":"web","addr":%q,"local":true}`, id, harness.StartBackend(t, id, "sa").Addr))
	p.Kill(t)
	p.Start(t)
	if c, err := p.DialBackend(""); err == nil {
		t.Errorf("a client reaches %s before its agent has confirmed it", c.Backend)
	}
	if answer := p.MustRequest(t, "POST", "/api/v1/agents/eu", `{"problem":"Docker does\nnot answer"}`); !strings.Contains(answer.Body, `"unconfirmed":true`) {
		t.Errorf("the agent is told %s", answer.Body)
	}
	p.MustRequest(t, "POST", "/api/v1/agents/rootless", `{"problem":"wrong label"}`)
	harness.WaitForWarning(t, p, true, "Docker agent eu", "Docker does not answer")
	harness.WaitForWarning(t, p, true, "Docker agent rootless", "wrong label")
	p.MustRequest(t, "POST", "/api/v1/agents/rootless", `{}`)
	p.MustRequest(t, "POST", "/api/v1/agents/eu", `{}`)
	harness.WaitForWarning(t, p, false, "Docker agent")
	p.MustRequest(t, "POST", "/api/v1/heartbeat/"+id, "")
	p.ConnectToBackend(t, "").Close()
	p.Upgrade(t)
	p.ConnectToBackend(t, "").Close()
}

// TestContainerWaitsForItsAgentOnAReadOnlyDisk: a POP that cannot write holds a local backend back too.
func TestContainerWaitsForItsAgentOnAReadOnlyDisk(t *testing.T) {
	needs.Declare(t, needs.Time)
	listen, apiAddr := harness.FreeAddress(t), harness.FreeAddress(t) // the POP cannot write its address file
	p := harness.NewPOP(t, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8", "EDGEPROXY_BACKEND_WAIT_SECS=0", "EDGEPROXY_LISTEN_ADDR="+listen, "EDGEPROXY_API_ADDR="+apiAddr)
	p.Start(t)
	const id = "eu-web-0123ab"
	p.MustRequest(t, "POST", "/api/v1/register", fmt.Sprintf(`{"id":%q,"app":"web","addr":%q,"local":true}`, id, harness.StartBackend(t, id, "sa").Addr))
	p.Stop(t)
	p.SQL(t, "PRAGMA journal_mode=DELETE") // a POP does not start with a read-only write-ahead log
	harness.MakeReadOnly(t, p)
	p.Launch(t)
	harness.Eventually(t, harness.WaitTimeout, func() error { _, err := p.Request("GET", "/api/v1/backends", ""); return err })
	p.MustRequest(t, "POST", "/api/v1/heartbeat/"+id+"?addr=127.0.0.1:1", "") // of another server
	if c, err := p.DialBackend(""); err == nil {
		t.Errorf("a client reaches %s before its agent has confirmed it", c.Backend)
	}
	p.ExpectLog(t, `"level":"warn"`, "wait for their agent")
	p.MustRequest(t, "POST", "/api/v1/heartbeat/"+id, "")
	harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("", id) })
}

// TestAgentChecksAsPOPsDo: the check of an agent has the service's host name and PROXY header.
func TestAgentChecksAsPOPsDo(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, "EDGEPROXY_ALLOW_BACKENDS=127.0.0.0/8", "EDGEPROXY_HEALTH_CHECK=off")
	p.MustRun(t, "service", "add", "web", "--http", "--cert", "self-signed", "--listen", harness.FreeAddress(t), "--host", "shop.example.com", "--proxy-protocol", "v1")
	requests := make(chan string, 100)
	addr := harness.StartHandler(t, func(c *net.TCPConn) {
		var head string
		for lines := bufio.NewScanner(c); lines.Scan() && lines.Text() != ""; {
			head += lines.Text() + "\n"
		}
		requests <- head
	})
	agent := exec.CommandContext(t.Context(), harness.Binary, "agent", "--app", "web", "--addr", addr.String(), "--pop", p.APIAddr(), "--check", "http interval=1h")
	agent.Env = []string{"EDGEPROXY_API_TOKEN=" + p.Token}
	harness.StartServer(t, agent)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if len(requests) == 0 {
			return fmt.Errorf("the agent has made no check")
		}
		return nil
	})
	if head := <-requests; !strings.HasPrefix(head, "PROXY TCP4 127.") || !strings.Contains(head, fmt.Sprint(addr.Port(), "\nGET / ")) || !strings.Contains(head, "Host: shop.example.com\n") {
		t.Errorf("the first check is %q", head)
	}
}
