//go:build slow

package regions

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestUnusableHomeMeansTheDirectWay: the only POP of eu takes guests before and after its upgrade from the last release.
// When it is drained or killed, the sender connects to the backend itself.
// The guest that the kill hits fails, although a second backend has room. A read with a session returns to its backend.
func TestUnusableHomeMeansTheDirectWay(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := planMesh(t, 1)
	home := m.homes[0]
	installProgram(t, home, harness.BuildLastRelease(t))
	m.Start(t)
	a := m.addApp(t, "--retry")
	for range 2 {
		a.addWorker("--hard 2")
	}
	a.awaitGuests()

	installProgram(t, home, harness.Binary)
	home.Upgrade(t)
	a.awaitGuests()
	a.run("pop drain %s --force", nameOf(home))
	a.awaitHome(false)
	a.expectDirectWay("with a drained home")
	a.run("pop enable %s", nameOf(home))
	a.awaitGuests()

	byKey := m.addApp(t, "--affinity-key query:cart --affinity-ttl 600").holdSession()
	byCookie := m.addApp(t, "--affinity-cookie").holdSession()
	guest, _ := a.occupyAsGuest()
	signalNewest(t, home, syscall.SIGKILL)
	byKey.expectSameBackend()
	byCookie.expectSameBackend()
	if r := <-guest.replies; r.status != http.StatusBadGateway || guest.runs.Load() != 1 {
		t.Errorf("the guest of a killed home has run %d times, want once and the status 502: %s", guest.runs.Load(), r)
	}
	guest.release()
	a.expectDirectWay("with a dead home")
}

// heldSession is a guest's read whose first attempt gets no response.
type heldSession struct {
	t       *testing.T
	backend string
	replies chan reply
}

// holdSession adds two backends, and returns when a browser's read has reached one of them.
func (a *app) holdSession() heldSession {
	for range 2 {
		a.addWorker("--hard 2")
	}
	a.client.Jar, _ = cookiejar.New(nil) // it cannot fail without options
	a.awaitGuests()
	var first atomic.Pointer[arrival]
	a.HandleFunc("/cart", func(w http.ResponseWriter, r *http.Request) {
		if first.CompareAndSwap(nil, &arrival{backend: backendOf(r), from: a.mesh.popAt(r.RemoteAddr)}) {
			<-r.Context().Done()
		}
		fmt.Fprint(w, backendOf(r))
	})
	replies := make(chan reply, 1)
	go func() { replies <- a.askFar("GET /cart?cart=7") }()
	harness.Eventually(a.t, harness.WaitTimeout, func() error { return errorUnless(first.Load() != nil, "the read has reached no backend") })
	if first.Load().from == a.mesh.sender {
		a.t.Fatal("the read is no guest")
	}
	return heldSession{a.t, first.Load().backend, replies}
}

func (h heldSession) expectSameBackend() {
	h.t.Helper()
	if r := <-h.replies; r.body != h.backend {
		h.t.Errorf("the read has its session at %s, and its repeat got: %s", h.backend, r)
	}
}

func (a *app) expectDirectWay(when string) {
	a.t.Helper()
	for range 3 {
		j, at := a.occupyFrom(a.mesh.sender)
		if j.expectOK(); at.from != a.mesh.sender {
			a.t.Fatalf("%s, %s has connected to the backend", when, nameOf(at.from))
		}
	}
}

// TestCutRepeatsNoGuest: POSTs keep coming when the home's packets stop arriving. The first few run as guests, and fail
// because the sender cannot know that. The others are served, because the sender still reaches the backends.
func TestCutRepeatsNoGuest(t *testing.T) {
	needs.Declare(t, needs.Root)
	const sent, mayFail = 30, 8 // one is sent in each round trip, so on an idle machine about three fail
	m := startMesh(t, 1)
	a := m.addApp(t, "--retry --connect-timeout 5s")
	for range 2 {
		a.addWorker("--hard 8")
	}
	a.awaitGuests()
	m.setSilent(true)
	defer m.setSilent(false)
	var jobs []*job
	for next := time.Tick(roundTrip); len(jobs) < sent; <-next {
		j := a.send(m.sender)
		j.release()
		jobs = append(jobs, j)
	}
	failed := slices.DeleteFunc(jobs, func(j *job) bool { return j.finish().isOK() })
	if t.Logf("%d of %d requests have failed", len(failed), sent); len(failed) > mayFail {
		t.Errorf("want at most %d failures", mayFail)
	}
}
