//go:build slow

package regions

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startProbingMesh starts a sender, and a POP in eu with this program. They probe, but their health checks notice no silence.
func startProbingMesh(t *testing.T, program string) *farMesh {
	m := planMesh(t, 1)
	for _, p := range m.POPs {
		p.SetEnv("EDGEPROXY_HEALTH_CHECK", "tcp interval=1h fall=100")
	}
	installProgram(t, m.homes[0], program)
	m.Start(t)
	return m
}

// read is a GET that stays at its first backend until the test ends. Its repeat gets a response at once.
type read struct {
	replies chan reply
	runs    atomic.Int32
}

// holdRead sends a read to the sender, and waits until a backend has it.
func (a *app) holdRead() *read {
	r := &read{replies: make(chan reply, 1)}
	a.HandleFunc("GET /read", func(w http.ResponseWriter, req *http.Request) {
		if r.runs.Add(1) == 1 {
			<-a.t.Context().Done()
		}
		fmt.Fprint(w, backendOf(req))
	})
	go func() { r.replies <- a.askFar("GET /read") }()
	harness.Eventually(a.t, harness.WaitTimeout, func() error { return errorUnless(r.runs.Load() > 0, "the read has reached no backend") })
	return r
}

// expectRescue checks that a backend has served the repeat of a read.
func (a *app) expectRescue(r *read, backend string) {
	a.t.Helper()
	got := <-r.replies
	if !got.isOK() || got.body != backend || r.runs.Load() != 2 {
		a.t.Fatalf("want a response of %s after 2 runs, got %d: %s", backend, r.runs.Load(), got)
	}
	harness.ExpectOutput(a.t, a.mesh.sender, "requests --path /read", "(rescued)")
}

// addMachine adds a backend on a machine of its own. setSilent drops all packets from there, or ends that.
func (a *app) addMachine(flags string) (id string, setSilent func(bool)) {
	machine, number := harness.PlanMesh(a.t, 1).POPs[0], len(a.mesh.POPs) // only its namespace is used
	a.mesh.network.Place(machine)
	ln, err := harness.ListenIn(machine.Netns, hostOf(machine)+":3000")
	if err != nil {
		a.t.Fatal(err)
	}
	id = a.addBackend(ln.Addr().String(), flags)
	a.serve(id, ln)
	return id, func(isSilent bool) {
		for pop := range a.mesh.POPs {
			_ = a.mesh.network.Change(number, pop, func(l *harness.Link) { l.Cut = isSilent }) // it cannot fail between namespaces
		}
	}
}

// askMany sends requests at once, so that some are picked for each backend. All must succeed.
func (a *app) askMany() {
	var asking sync.WaitGroup
	for range 12 {
		asking.Go(func() {
			if r := a.askFar("POST /work"); !r.isOK() {
				a.t.Errorf("a new request has failed: %s", r)
			}
		})
	}
	asking.Wait()
}

// TestNewGuestsLeaveASilentMachine: they do not wait for the connect timeout, which is long here.
func TestNewGuestsLeaveASilentMachine(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := startProbingMesh(t, harness.Binary)
	a, home := m.addApp(t, ""), m.homes[0]
	silent, setSilent := a.addMachine("--hard 30")
	a.addWorker("--hard 30")
	a.awaitGuests()
	setSilent(true)
	picks := func() float64 { return home.Metric(t, "edgeproxy_backend_picks_total", `backend="`+silent+`"`) }
	before := picks()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		a.askMany()
		return errorUnless(picks() > before, "no guest was picked for the silent backend")
	})
	if n := home.Metric(t, "edgeproxy_backend_connect_failures_total"); n != 0 {
		t.Errorf("%g connects have failed", n)
	}
}

// TestHomeGivesUpAReadAtASilentMachine: the sender repeats it, also at a fallback, of which the home knows nothing. The
// read keeps its first slot, and a write outlasts the silence.
func TestHomeGivesUpAReadAtASilentMachine(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := startProbingMesh(t, harness.Binary)
	a, spare := m.addApp(t, "--connect-timeout 2s"), m.addApp(t, "--regional-queues=false")
	spare.workers = a.workers
	fallback := spare.addWorker("")
	silent, setSilent := a.addMachine("--hard 30")
	a.run("service set %s --fallback %s", a.name, spare.name)
	a.awaitGuests()
	write, _ := a.occupyAsGuest()
	held := a.holdRead()
	a.awaitGuests() // the backend has acknowledged the read before this request
	setSilent(true)
	harness.Eventually(t, harness.WaitTimeout, func() error {
		a.askFar("GET /") // only a new request shows the silence
		return errorUnless(len(held.replies) > 0, "the read still waits")
	})
	if b, err := m.homes[0].BackendInfo(silent); err != nil || b.Own < 2 {
		t.Errorf("the home holds %d slots for the read and the write, %v", b.Own, err)
	}
	a.expectRescue(held, fallback)
	setSilent(false)
	write.expectOK()
}

// TestGuestLeavesASilentHome: the sender repeats a read at the app's only backend, which it can reach by itself.
func TestGuestLeavesASilentHome(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := startProbingMesh(t, harness.Binary)
	a := m.addApp(t, "--connect-timeout 2s")
	only := a.addWorker("--hard 8")
	a.awaitGuests()
	held := a.holdRead()
	a.awaitGuests() // the link keeps the order, so the sender now has the read's verdict too
	m.setSilent(true)
	defer m.setSilent(false)
	a.expectRescue(held, only)
}

// TestReadLeavesASilentOlderPOP: a POP of the last release answers the pings on its link, so its silence shows too.
func TestReadLeavesASilentOlderPOP(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := startProbingMesh(t, harness.BuildLastRelease(t))
	a := m.addApp(t, "--regional-queues=false --connect-timeout 2s")
	a.addWorker("--pop eu-1")
	harness.Eventually(t, harness.WaitTimeout, func() error { return errorUnless(a.askFar("GET /").isOK(), "no link yet") })
	held := a.holdRead()
	if r := a.askFar("GET /"); !r.isOK() { // the link has confirmed the read's connect before this one
		t.Fatal(r)
	}
	other := a.addWorker("")
	m.setSilent(true)
	defer m.setSilent(false)
	a.expectRescue(held, other)
}
