//go:build slow

package regions

import (
	"context"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/pires/go-proxyproto"
)

// TestGuests has the cases that change no POP. They share a mesh, and each has an app of its own.
func TestGuests(t *testing.T) {
	needs.Declare(t, needs.Root)
	m := startMesh(t, 2)
	for name, test := range map[string]func(*testing.T, *farMesh){
		"wait at the home":            guestWaitsAtItsHome,
		"queue timeout":               expiredGuestNeverRuns,
		"client leaves the queue":     guestThatLeftNeverRuns,
		"cancelled job":               cancelledGuestKeepsItsSlot,
		"home chooses":                homeChoosesTheBackend,
		"bound by address":            func(t *testing.T, m *farMesh) { boundClientStays(m.addApp(t, "--affinity-ttl 600")) },
		"bound by cookie":             func(t *testing.T, m *farMesh) { boundClientStays(m.addApp(t, "--affinity-cookie")) },
		"client's address":            backendLearnsTheClient,
		"backend of one POP":          func(t *testing.T, m *farMesh) { onlyItsPOPsConnect(m.addApp(t, ""), "eu-2", "eu-2") },
		"backend of a region":         func(t *testing.T, m *farMesh) { onlyItsPOPsConnect(m.addApp(t, ""), "region:eu", "eu-") },
		"home cannot connect":         refusedGuestTakesTheDirectWay,
		"guards":                      guardsAreAskedOnce,
		"event stream":                eventStreamIsFreed,
		"each kind of response":       responsesArriveWhole,
		"backend breaks its response": cutOffResponseIsNotComplete,
		"gunicorn":                    servedByGunicorn,
		"uvicorn":                     servedByUvicorn,
		"nginx":                       servedByNginx,
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			test(t, m)
		})
	}
}

// addOneSlot adds an app whose only backend has a limit of 1, and waits until it gets guests.
func (m *farMesh) addOneSlot(t *testing.T, flags string) *app {
	a := m.addApp(t, flags)
	a.addWorker("--hard 1")
	a.awaitGuests()
	return a
}

func guestWaitsAtItsHome(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "--access-log")
	local, _ := a.occupyFrom(m.homes[0])
	guest := a.send(m.sender)
	a.awaitQueued(1)
	queued := time.Now()
	a.awaitHome(true)
	minWait := requestlog.ToMillis(time.Since(queued))
	local.expectOK()

	home, r := nameOf(guest.awaitArrival().from), guest.expectOK()
	if got := a.expectGuest(r); got.Home != home || got.AtHome < minWait-1 || got.AtHome > got.ForPlace {
		t.Errorf("want the home %s, and at least %s there as a part of the wait for a slot: %+v", home, minWait, got)
	}
	m.sender.ExpectLog(t, r.header.Get("X-Request-Id"), `"home":"`+home+`"`)
	if peak := a.takePeak(); peak != 1 {
		t.Errorf("the backend had %d requests at once", peak)
	}
}

func expiredGuestNeverRuns(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "")
	local, _ := a.occupyFrom(m.homes[0])
	a.run("service set %s --queue-timeout 1s", a.name)
	guest := a.send(m.sender)
	if r := guest.finish(); r.status != http.StatusServiceUnavailable {
		t.Errorf("want the status 503: %s", r)
	}
	a.run("service set %s --queue-timeout 40s", a.name)
	a.expectNoRun(guest, local)
}

func guestThatLeftNeverRuns(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "")
	local, _ := a.occupyFrom(m.homes[0])
	guest := a.send(m.sender)
	a.awaitQueued(1)
	guest.cancel()
	guest.finish()
	a.awaitQueued(0)
	a.expectNoRun(guest, local)
}

// expectNoRun ends the job that holds the slot, and checks that a later request gets it, and not the guest.
func (a *app) expectNoRun(guest, holder *job) {
	holder.expectOK()
	a.awaitGuests()
	if guest.runs.Load() > 0 {
		a.t.Error("the guest has run after its end")
	}
}

func cancelledGuestKeepsItsSlot(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "--long-jobs")
	guest, _ := a.occupyAsGuest()
	a.run("service set %s --queue-timeout 5s", a.name) // longer than a POP lingers after a reset stream
	guest.cancel()
	harness.Eventually(t, harness.WaitTimeout, func() error { return errorUnless(guest.isCancelled.Load(), "the backend has seen no end") })
	for _, j := range []*job{a.send(m.sender), a.send(m.homes[0]), a.send(m.homes[1])} {
		if r := j.finish(); r.status != http.StatusServiceUnavailable {
			t.Errorf("beside the cancelled job: %s, want the status 503", r)
		}
	}
	guest.finish()
	a.awaitGuests()
}

// homeChoosesTheBackend: a guest waits for full backends, and gets the first that is free, whichever that is.
func homeChoosesTheBackend(t *testing.T, m *farMesh) {
	a := m.addApp(t, "")
	var backends []string
	for range 4 { // a sender that names one would rarely guess them all
		backends = append(backends, a.addWorker("--hard 1"))
	}
	a.awaitGuests()
	for _, free := range backends {
		holders := a.occupyEach(backends)
		guest := a.send(m.sender)
		a.awaitQueued(1)
		holders[free].release()
		if r := guest.expectOK(); r.body != free || a.expectGuest(r).Backend != free {
			t.Errorf("want %s in the response and in the record: %s, %+v", free, r, a.record(r))
		}
		for _, j := range holders {
			j.expectOK()
		}
	}
}

// occupyEach fills backends that have one slot each, and returns the jobs by backend.
func (a *app) occupyEach(backends []string) map[string]*job {
	jobs := map[string]*job{}
	for range backends {
		j, at := a.occupyFrom(a.mesh.homes[0])
		jobs[at.backend] = j
	}
	return jobs
}

// boundClientStays: a client keeps the backend of its first request, although the other one has less load.
func boundClientStays(a *app) {
	for range 2 {
		a.addWorker("--hard 8")
	}
	a.awaitGuests()
	a.client.Jar, _ = cookiejar.New(nil) // it cannot fail without options
	own := a.expectGuest(a.askFar("GET /")).Backend
	held, at := a.occupyFrom(a.mesh.sender)
	for range 8 {
		if r := a.askFar("GET /"); r.body != own || at.backend != own {
			a.t.Fatalf("the client is bound to %s. Its job is at %s, and then it got: %s", own, at.backend, r)
		}
	}
	held.expectOK()
}

func backendLearnsTheClient(t *testing.T, m *farMesh) {
	a, ln := m.addApp(t, ""), harness.ListenAt(t, m.network.Host)
	a.HandleFunc("/client", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "proxy=%s to=%s for=%s pop=%s.", r.RemoteAddr, r.Context().Value(http.LocalAddrContextKey),
			r.Header.Values("X-Forwarded-For"), r.Header.Get("Edgeproxy-Pop"))
	})
	a.serve(a.addBackend(ln.Addr().String(), "--hard 1 --proxy-protocol v2"), &proxyproto.Listener{Listener: ln})
	a.awaitGuests()
	r := a.askFar("GET /client")
	a.expectGuest(r)
	harness.ExpectWords(t, r.body, "proxy="+m.network.Host+":", "to="+a.addrAt(m.sender), "for=["+m.network.Host+"]", "pop=us-1.")
}

// onlyItsPOPsConnect checks that guests reach a backend with --pop from a POP whose name has this prefix. Their home may
// be another POP of the region.
func onlyItsPOPsConnect(a *app, pop, prefix string) {
	a.addWorker("--hard 4 --pop " + pop)
	a.awaitGuests()
	for range 4 {
		j, at := a.occupyAsGuest()
		if a.expectGuest(j.expectOK()); !strings.HasPrefix(nameOf(at.from), prefix) {
			a.t.Errorf("%s has connected, want %s", nameOf(at.from), prefix)
		}
	}
}

// refusedGuestTakesTheDirectWay: each POP has the backend's address itself, and the backend listens only at the sender.
func refusedGuestTakesTheDirectWay(t *testing.T, m *farMesh) {
	const host = "10.244.0.7"
	for _, p := range m.POPs {
		harness.MustRunTool(t, "ip", "-n", p.Netns, "addr", "add", host+"/32", "dev", "lo")
	}
	ln, err := harness.ListenIn(m.sender.Netns, host+":3000")
	if err != nil {
		t.Fatal(err)
	}
	a := m.addApp(t, "")
	id := a.addBackend(ln.Addr().String(), "--hard 2")
	a.serve(id, ln)
	a.awaitHome(true)
	for range 10 {
		a.send(m.sender).expectOK()
	}
	if err := m.sender.CheckState(id, "up"); err != nil {
		t.Error(err)
	}
}

func guardsAreAskedOnce(t *testing.T, m *farMesh) {
	const rate = 6
	var logins atomic.Int32
	a, sso := m.addOneSlot(t, ""), m.addApp(t, "")
	sso.HandleFunc("/auth", func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("X-Forwarded-Uri") { // each POP also checks the server by itself
		case "/private/open":
			logins.Add(1)
		case "/private/closed":
			logins.Add(1)
			w.WriteHeader(http.StatusForbidden)
		}
	})
	a.run("route set %s /private --forward-auth %s/auth --force", a.name, sso.name)
	a.run("route set %s /limited --rate-limit %d/1h", a.name, rate)
	sso.addWorker("")

	a.expectGuest(a.askFar("GET /private/open"))
	if r := a.askFar("GET /private/closed"); r.status != http.StatusForbidden || logins.Load() != 2 {
		t.Errorf("want the status 403, and 2 questions to the login server: %s, %d questions", r, logins.Load())
	}
	for range rate {
		if r := a.askFar("GET /limited"); a.expectGuest(r).Status != http.StatusOK {
			t.Fatalf("within the rate limit: %s", r)
		}
	}
	if r := a.askFar("GET /limited"); r.status != http.StatusTooManyRequests {
		t.Errorf("above the rate limit: %s", r)
	}
}

// eventStreamIsFreed: with --free-streams, further requests get the only slot while a guest's stream goes on.
func eventStreamIsFreed(t *testing.T, m *farMesh) {
	a := m.addOneSlot(t, "--free-streams")
	quiet, sendEvent := context.WithCancel(t.Context())
	defer sendEvent()
	a.HandleFunc("/events", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
		<-quiet.Done()
		fmt.Fprint(w, "data: last\n\n")
	})
	stream, err := a.open(t.Context(), m.sender, "GET /events")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()
	a.send(m.homes[0]).expectOK()
	a.expectGuest(a.askFar("GET /"))
	sendEvent()
	events, err := harness.ReadAll(stream.Body)
	harness.ExpectWords(t, events, "data: last")
	a.expectGuest(reply{header: stream.Header, err: err})
}
