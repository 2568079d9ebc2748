package backends

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/mockbackend"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// safeTTL is a TTL that agents keep to on a busy machine too.
const safeTTL = 12 * time.Second

var withSafeTTL = fmt.Sprint("EDGEPROXY_HEARTBEAT_TTL_SECS=", safeTTL.Seconds())

// startKillableBackend is StartBackend that also returns a function to stop the backend
// before the test ends.
func startKillableBackend(t testing.TB, id, region string) (b *harness.Backend, kill func()) {
	t.Helper()
	echo, err := mockbackend.NewTCP(mockbackend.Config{ID: id, Region: region})
	if err != nil {
		t.Fatal(err)
	}
	ln := harness.Listen(t)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = echo.Serve(ctx, ln)
	}()
	kill = func() { cancel(); <-done }
	t.Cleanup(kill)
	return &harness.Backend{TCP: echo, Addr: harness.AddrOf(ln)}, kill
}

// listenWhenFree waits until the address is free, and listens on it.
func listenWhenFree(t testing.TB, addr string) (ln net.Listener) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() (err error) {
		ln, err = net.Listen("tcp", addr)
		return err
	})
	return ln
}

// expectStaysUp checks for the time d that the POPs have the backend as up. It sends heartbeats to receiver, unless that is nil.
func expectStaysUp(t *testing.T, id string, d time.Duration, receiver *harness.POP, pops ...*harness.POP) {
	t.Helper()
	for began := time.Now(); time.Since(began) < d; <-time.After(200 * time.Millisecond) {
		if receiver != nil {
			receiver.SendHeartbeat(t, id, "", 200)
		}
		for _, p := range pops {
			if err := p.CheckState(id, "up"); err != nil {
				t.Fatalf("after %s at %s: %v", time.Since(began), p.Node, err)
			}
		}
	}
}

// TestAgent: an agent registers a backend, which is up again on all POPs after a
// fault of the service, its row or a POP. SIGTERM makes the agent unregister it.
// After SIGKILL it expires.
func TestAgent(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, withSafeTTL, harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=off")
	b, kill := startKillableBackend(t, "sa-1", "sa")
	a := harness.StartAgent(t, b, m.POPs)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	if got := m.POPs[1].BackendFor(t, ""); got != "sa-1" {
		t.Errorf("a client got %q", got)
	}

	kill() // the service dies
	began := time.Now()
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "failing")
	t.Logf("out of all POPs %s after the service's end", time.Since(began))
	again := harness.ServeBackend(t, "sa-1", "sa", listenWhenFree(t, b.Addr.String()))
	began = time.Now()
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	t.Logf("in again %s after its start", time.Since(began))

	// An operator deletes the row on the other POP by mistake: the agent registers again.
	m.POPs[1].SQL(t, "DELETE FROM backends WHERE id = 'sa-1'")
	harness.Eventually(t, harness.WaitTimeout, func() error { return a.Log.CheckLine("registering again") })
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")

	// The agent's POP is killed: the agent changes to the other POP, where the
	// backend does not expire meanwhile.
	m.POPs[0].Kill(t)
	expectStaysUp(t, "sa-1", safeTTL+2*time.Second, nil, m.POPs[1])
	if got := m.POPs[1].HeartbeatPOP(t, "sa-1"); got != m.POPs[1].Node {
		t.Errorf("its heartbeats are taken by %s, want %s", got, m.POPs[1].Node)
	}
	m.POPs[0].Start(t)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")

	if err := a.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	a.WaitForExit(t, 0, "unregistered")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "")
	t.Logf("gone from all POPs %s after SIGTERM", time.Since(began))

	killed9 := harness.StartAgent(t, again, m.POPs)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "up")
	if err := killed9.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "sa-1", "expired")
}

// TestAgentSecondSignal: a second signal right after the first, as from
// timeout(1), does not keep the agent from unregistering its backend. A later one
// ends the agent at once.
func TestAgentSecondSignal(t *testing.T) {
	needs.Declare(t, needs.Quiet) // two signals within 250 ms
	for after, code := range map[time.Duration]int{0: 0, 5 * harness.SecondSignalDelay: -1} {
		again := make(chan func(), 1) // sends the second signal while the agent unregisters
		fake := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete {
				if after > 0 {
					<-time.After(after)
					(<-again)()
				}
				<-time.After(200 * time.Millisecond)
				w.WriteHeader(http.StatusNoContent)
				return
			}
			_, _ = w.Write([]byte(`{"ttl_secs":60}`))
		}))
		b := harness.StartBackend(t, "sa-1", "sa")
		a := harness.StartAgent(t, b, []*harness.POP{{API: strings.TrimPrefix(fake.URL, "http://")}})
		harness.Eventually(t, harness.WaitTimeout, func() error { return a.Log.CheckLine("registered") })
		signal := func() {
			if err := a.Process.Signal(syscall.SIGTERM); err != nil {
				t.Error(err)
			}
		}
		again <- signal
		signal()
		if after == 0 {
			signal()
		}
		a.WaitForExit(t, code)
		if unregistered := a.Log.CheckLine(`"backend unregistered"`) == nil; unregistered != (code == 0) {
			t.Errorf("a second signal %s after the first: unregistered is %v", after, unregistered)
		}
		fake.Close()
	}
}

// TestAgentRefused: an agent ends with an explanation if a POP refuses it for
// good. It keeps trying if no POP answers.
func TestAgentRefused(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewPOP(t, "EDGEPROXY_API_TOKEN=secret")
	p.Token = "secret"
	p.Seed(t, harness.StartBackends(t, "us")...)
	b := harness.StartBackend(t, "sa-1", "sa")
	p.PopFile.API = harness.FreeAddress(t)
	p.SetEnv("EDGEPROXY_API_ADDR", p.PopFile.API)
	early := harness.StartAgent(t, b, []*harness.POP{p}, "--token", "secret", "--addr", "169.254.1.1:80", "--check", "off")
	harness.Eventually(t, harness.WaitTimeout, func() error { return early.Log.CheckLine("no POP accepts the registration") })
	p.Start(t)
	early.WaitForExit(t, 1, "169.254.1.1 is a link-local address")
	harness.StartAgent(t, b, []*harness.POP{p}).WaitForExit(t, 1, "requires a token")
	harness.StartAgent(t, b, []*harness.POP{p}, "--token", "wrong").WaitForExit(t, 1, "refuses the token")
	harness.StartAgent(t, b, []*harness.POP{p}, "--token", "secret", "--id", "us-1", "--addr", "10.0.0.1:80", "--check", "off").WaitForExit(t, 1, "us-1 is static")
	harness.StartAgent(t, b, []*harness.POP{p}, "--token", "secret", "--check", "icmp").WaitForExit(t, 2, "not a type of health check")
	if states := p.BackendStates(t); len(states) != 1 || states["us-1"] != "up" {
		t.Errorf("after all that the POP has %v", states)
	}
}

// TestManyAgents: 500 agents spread over five POPs. One POP dies, and no backend
// expires on the other POPs. When the agents stop, all backends expire.
func TestManyAgents(t *testing.T) {
	needs.Declare(t, needs.Time)
	const ttl = safeTTL
	count := harness.Rounds(100, 500)
	m := harness.NewMesh(t, 5, withSafeTTL, harness.AllowLoopback, "EDGEPROXY_HEALTH_CHECK=off", "EDGEPROXY_LOG_LEVEL=info")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var agents sync.WaitGroup
	var again atomic.Int64 // registrations after the first
	var late atomic.Int64  // nanoseconds: longest time between two heartbeats of an agent, which may be this machine's fault
	pool := &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
	defer pool.CloseIdleConnections()
	post := func(p *harness.POP, path, body string) int {
		resp, _ := p.RequestBy(pool, "POST", path, body) // the code is 0 without a response
		return resp.Code
	}
	began := time.Now()
	ready := make(chan struct{}, count)
	for i := range count {
		agents.Go(func() {
			id, at := fmt.Sprintf("agent-%d", i), i%5
			body := fmt.Sprintf(`{"id":%q,"app":"myapp","region":"sa","ip":"127.0.0.1","port":%d}`, id, 1000+i)
			last := time.Now()
			for first := true; ctx.Err() == nil; {
				path, text := "/api/v1/heartbeat/"+id, ""
				if first {
					path, text = "/api/v1/register", body
				}
				switch post(m.POPs[at], path, text) {
				case 200:
					for gap, worst := time.Since(last), late.Load(); int64(gap) > worst && !late.CompareAndSwap(worst, int64(gap)); worst = late.Load() {
					}
					last = time.Now()
				case 201:
					last = time.Now()
					if first {
						first = false
						ready <- struct{}{}
					}
				case 404:
					again.Add(1)
					_ = post(m.POPs[at], "/api/v1/register", body)
				default:
					at = (at + 1) % 5
					continue
				}
				select {
				case <-ctx.Done():
				case <-time.After(ttl / 3):
				}
			}
		})
	}
	for range count {
		<-ready
	}
	t.Logf("%d registered after %s", count, time.Since(began))
	up := func(p *harness.POP) error {
		st, err := harness.GetJSON[api.Status](p, "status")
		if c := st.Backends; err == nil && (c.Registered != count || c.Expired != 0 || c.Up != count) {
			err = fmt.Errorf("%s has %d registered, %d expired, %d up; want %d, 0, all", p.Node, c.Registered, c.Expired, c.Up, count)
		}
		return err
	}
	waitForAll(t, m.POPs, up)
	m.POPs[4].Kill(t)
	killed := time.Now()
	for time.Since(killed) < 2*ttl {
		for _, p := range m.POPs[:4] {
			if err := up(p); err != nil && time.Duration(late.Load()) < ttl/2 {
				t.Fatalf("%s after a POP died, heartbeats %s apart at most: %v", time.Since(killed), time.Duration(late.Load()), err)
			}
		}
		<-time.After(250 * time.Millisecond)
	}
	if n := again.Load(); n > 0 {
		t.Errorf("%d agents had to register anew", n)
	}
	t.Logf("heartbeats of one were %s apart at most", time.Duration(late.Load()))
	stop()
	agents.Wait()
	stopped := time.Now()
	for _, p := range m.POPs[:4] {
		harness.Eventually(t, 5*ttl, func() error {
			st, err := harness.GetJSON[api.Status](p, "status")
			if c := st.Backends; err == nil && c.Expired != count {
				err = fmt.Errorf("%s has %d of %d expired", p.Node, c.Expired, count)
			}
			return err
		})
	}
	t.Logf("all expired on all %s after the last heartbeat", time.Since(stopped))
}

// TestAgentsWithOneID: the agent whose registration was replaced says so, and so does status.
func TestAgentsWithOneID(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, harness.AllowLoopback)
	first, second := harness.StartBackend(t, "api", "eu"), harness.StartBackend(t, "api", "eu")
	replaced := harness.StartAgent(t, first, []*harness.POP{p}, "--interval", "100ms")
	harness.WaitForStateOnAll(t, harness.WaitTimeout, []*harness.POP{p}, "api", "up")
	harness.WaitForWarning(t, p, false, "two agents")
	harness.StartAgent(t, second, []*harness.POP{p})
	harness.WaitForWarning(t, p, true, "two agents use the id api", first.Addr.String()+" gets none")
	harness.Eventually(t, harness.WaitTimeout, func() error { return replaced.Log.CheckLine("its own --id", second.Addr.String()) })
}
