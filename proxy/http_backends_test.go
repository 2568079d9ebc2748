package proxy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// holder has backends that hold the requests for /hold until release.
type holder struct {
	t        *testing.T
	held     atomic.Int64
	released chan struct{}
	release  func()
	answers  chan answer
}

func newHolder(t *testing.T) *holder {
	h := &holder{t: t, released: make(chan struct{}), answers: make(chan answer, 1000)}
	h.release = sync.OnceFunc(func() { close(h.released) })
	return h
}

func (h *holder) backend(id string) target {
	return webBackend(h.t, id, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			h.held.Add(1)
			select {
			case <-h.released:
			case <-r.Context().Done():
			}
		}
		fmt.Fprint(w, id)
	})
}

// start sends n requests that are held.
func (h *holder) start(b browser, n int, headers ...string) {
	for range n {
		go func() { h.answers <- b.get(h.t, "/hold", headers...) }()
	}
}

func (h *holder) waitFor(n int64) {
	h.t.Helper()
	eventually(h.t, fmt.Sprint(n, " requests are held"), func() bool { return h.held.Load() >= n })
}

func TestRequestsOfOneConnectionAreSpread(t *testing.T) {
	h := newHolder(t)
	r := startSites(t, setup{ttl: time.Hour, quiet: true, targets: []target{h.backend("a"), h.backend("b"), h.backend("c")}}, site("web"))
	b := r.browser(t, "HTTP/2.0")
	first := b.get(t, "/").text
	for range 10 {
		b.get(t, "/").expect(t, 200, first) // affinity
	}
	h.start(b, 300)
	h.waitFor(300)
	for _, id := range []string{"a", "b", "c"} {
		if n := r.slot(t, id).Connections; n < 90 || n > 110 {
			t.Errorf("%s has %d of 300 requests", id, n)
		}
	}
	if n := r.Stats().Accepted; n != 1 {
		t.Errorf("%d connections, want 1", n)
	}
}

func TestRequestsOfABrowserStayAtOneBackend(t *testing.T) {
	h := newHolder(t)
	a, b := h.backend("a"), h.backend("b")
	r := startSites(t, setup{ttl: time.Hour, quiet: true, targets: []target{a, b}}, site("web"))
	browser := r.browser(t, "HTTP/2.0")
	first := browser.get(t, "/").text
	h.start(browser, 80, "Sec-Fetch-Dest", "image")
	h.waitFor(80)
	if n := r.slot(t, first).Connections; n != 80 {
		t.Errorf("the backend of the page has %d of 80 requests", n)
	}
}

func TestRequestsWaitForDescriptors(t *testing.T) {
	h := newHolder(t)
	settings := Settings{Descriptors: 11, BackendWait: patience}
	r := startSites(t, setup{Settings: settings, quiet: true, targets: []target{h.backend("a")}}, site("web"))
	b := r.browser(t, "HTTP/2.0")
	b.get(t, "/").expect(t, 200, "a")
	h.start(b, 10)
	h.waitFor(10)
	settings.BackendWait = 0
	r.Configure(settings)
	b.get(t, "/").expect(t, 503, "")
	settings.BackendWait = patience
	r.Configure(settings)
	h.start(b, 10)
	h.release()
	for range 20 {
		(<-h.answers).expect(t, 200, "a")
	}
	if failures := r.slot(t, "a").Failures; failures != 0 {
		t.Errorf("%d failures count against the backend", failures)
	}
}

func TestRequestsWaitAtTheHardLimit(t *testing.T) {
	h := newHolder(t)
	full := h.backend("a")
	full.hard = 3
	r := startSites(t, setup{BackendWait: 100 * time.Millisecond, targets: []target{full}}, site("web"))
	b := r.browser(t, "HTTP/2.0")
	b.get(t, "/").expect(t, 200, "a")
	h.start(b, 3)
	h.waitFor(3)
	if got := b.get(t, "/").expect(t, 503, "Request ID: "); !strings.Contains(got.text, got.header.Get("X-Request-Id")) || h.held.Load() != 3 {
		t.Errorf("page %q, %d requests at the backend", got.text, h.held.Load())
	}
	r.Configure(Settings{BackendWait: patience})
	h.start(b, 27)
	eventually(t, "27 requests wait", func() bool { st := r.server.Requests()["web"]; return st.Waiting == 27 && st.WaitedSeconds > 0 })
	h.release()
	for range 30 {
		(<-h.answers).expect(t, 200, "a")
	}
}

func TestKeptConnectionFollowsADrain(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		near, far := webBackend(t, "near", saying("near")), webBackend(t, "far", saying("far")).at(1)
		service := site("web")
		service.KeepAlive = time.Hour
		r := startSites(t, setup{ttl: time.Hour, targets: []target{near, far}}, service)
		b := r.browser(t, proto)
		for range 20 {
			b.get(t, "/").expect(t, 200, "near")
		}
		dials := r.slot(t, "near").Connects
		r.router.Update(snapshot(t, []target{far}), time.Now())
		b.get(t, "/").expect(t, 200, "far")
		if clients := r.Stats().Accepted; clients != 1 || dials > 4 {
			t.Errorf("%d connections of the client and %d with backends, want them kept", clients, dials)
		}
	})
}

func TestEveryRequestIsRetriedAfterAFailedConnect(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{deadBackend(t, "dead"), webBackend(t, "a", describing).at(1)}}, site("web"))
		b, long := r.browser(t, proto), strings.Repeat("long", 100_000)
		b.do(t, "POST", "/", strings.NewReader("short")).expect(t, 200, "\r\n\r\nshort")
		b.do(t, "POST", "/", strings.NewReader(long)).expect(t, 200, "\r\n\r\n"+long)
		b.do(t, "POST", "/", unsized(long)).expect(t, 200, "\r\n\r\n"+long)
		if retries, failures := r.server.Requests()["web"].Retries, r.slot(t, "dead").Failures; retries != 3 || failures != 3 {
			t.Errorf("%d retries and %d failed connects, want 3", retries, failures)
		}
	})
}

func TestOnlySafeRequestsAreRepeated(t *testing.T) {
	for _, c := range []struct {
		method, body     string
		status, arrivals int64
	}{{"GET", "", 200, 1}, {"OPTIONS", "", 200, 1}, {"GET", "body", 502, 0}, {"POST", "body", 502, 0}, {"POST", "", 502, 0}, {"DELETE", "", 502, 0}} {
		t.Run(c.method+" "+c.body, func(t *testing.T) {
			var atFirst, atSecond atomic.Int64
			r := startSites(t, setup{targets: []target{
				webBackend(t, "breaks", func(_ http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/break" && r.Header.Get("Idempotency-Key") == "k" {
						atFirst.Add(1)
						panic(http.ErrAbortHandler)
					}
				}),
				webBackend(t, "second", func(http.ResponseWriter, *http.Request) { atSecond.Add(1) }).at(1),
			}}, site("web"))
			b := r.browser(t, "HTTP/2.0")
			b.get(t, "/").expect(t, 200, "") // the next request takes a kept connection
			b.do(t, c.method, "/break", strings.NewReader(c.body), "Idempotency-Key", "k").expect(t, int(c.status), "")
			if atSecond.Load() != c.arrivals || atFirst.Load() != 1 {
				t.Errorf("arrived %d times at the first backend and %d times at the second", atFirst.Load(), atSecond.Load())
			}
		})
	}
}

func TestSafeRequestOnKeptConnectionsArrivesAtMostTwice(t *testing.T) {
	for _, ids := range [][]string{{"a"}, {"a", "b", "c"}} {
		var arrivals atomic.Int64
		var used sync.Map
		h := newHolder(t)
		app := func(_ http.ResponseWriter, r *http.Request) {
			_, kept := used.LoadOrStore(fmt.Sprint(r.RemoteAddr, r.Context().Value(http.LocalAddrContextKey)), true)
			if arrivals.Add(1); r.URL.Path == "/fatal" || r.URL.Path == "/stale" && kept {
				panic(http.ErrAbortHandler)
			}
			h.held.Add(1)
			<-h.released
		}
		var s setup
		for _, id := range ids {
			s.targets = append(s.targets, webBackend(t, id, app))
		}
		service := site("web")
		service.KeepAlive = time.Hour
		b := startSites(t, s, service).browser(t, "HTTP/2.0")
		for n := range int64(12) {
			h.start(b, 1)
			h.waitFor(n + 1)
		}
		h.release()
		for range 12 {
			(<-h.answers).expect(t, 200, "")
		}
		for path, status := range map[string]int{"/fatal": 502, "/stale": 200} {
			arrivals.Store(0)
			if b.get(t, path).expect(t, status, ""); arrivals.Load() > 2 {
				t.Errorf("%s arrived %d times at %v", path, arrivals.Load(), ids)
			}
		}
	}
}

// The listener of a killed process outlives its connections for a moment.
func TestRepeatOutlastsADyingBackend(t *testing.T) {
	var killedAt atomic.Pointer[time.Time]
	backend := webBackend(t, "a", func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/kill" && (killedAt.CompareAndSwap(nil, new(time.Now())) || time.Since(*killedAt.Load()) < 40*time.Millisecond) {
			panic(http.ErrAbortHandler)
		}
	})
	b := startSites(t, setup{targets: []target{backend}}, site("web")).browser(t, "HTTP/2.0")
	b.get(t, "/").expect(t, 200, "") // the next request takes a kept connection
	b.get(t, "/kill").expect(t, 200, "")
}

func TestErrorPages(t *testing.T) {
	h := newHolder(t)
	var crashes atomic.Int64
	crash := func(http.ResponseWriter, *http.Request) { crashes.Add(1); panic(http.ErrAbortHandler) }
	for _, c := range []struct {
		name    string
		targets []target
		status  int
	}{
		{"no backend", nil, 503},
		{"refused", []target{deadBackend(t, "a")}, 503},
		{"all break", []target{webBackend(t, "a", crash), webBackend(t, "b", crash), webBackend(t, "c", crash)}, 502},
		{"upgrade that was not asked for", []target{webBackend(t, "a", upgrading)}, 502},
		{"silent", []target{h.backend("a"), h.backend("b")}, 504},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := setup{targets: c.targets}
			if c.status == 504 {
				s.IdleTimeout = 200 * time.Millisecond
			}
			got := startSites(t, s, site("web")).browser(t, "HTTP/1.1").get(t, "/hold")
			got.expect(t, c.status, "\nRequest ID: "+got.header.Get("X-Request-Id")+"\n")
		})
	}
	if crashes.Load() != 2 || h.held.Load() > 1 {
		t.Errorf("%d attempts at backends that break, want 2; %d at silent ones, want 1", crashes.Load(), h.held.Load())
	}
}

func TestBrokenAnswerIsCut(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{webBackend(t, "a", func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, "half")
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		})}}, site("web"))
		r.browser(t, proto).get(t, "/").expect(t, 0, "")
	})
}

func TestClientThatLeavesFreesItsPlace(t *testing.T) {
	h := newHolder(t)
	r := startSites(t, setup{targets: []target{h.backend("a")}}, plainSite)
	c := dial(t, r.addr)
	fmt.Fprint(c, "GET /hold HTTP/1.1\r\nHost: h\r\n\r\n")
	h.waitFor(1)
	c.Close()
	r.waitIdle(t)
	if st := r.server.Requests()["web"]; r.slot(t, "a").Connections != 0 || st.Classes != [5]uint64{3: 1} {
		t.Errorf("counts %+v, want one 4xx and a free place", st)
	}
}

func TestReplay(t *testing.T) {
	// The replica reads the whole body before it answers.
	replica := func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Fly-Replay", r.Header.Get("To"))
		w.WriteHeader(http.StatusConflict)
	}
	foreign := webBackend(t, "foreign", saying("foreign")).at(3)
	foreign.app = "other"
	service := site("web")
	service.Replay = true
	r := startSites(t, setup{BackendWait: patience, ttl: time.Hour,
		targets: []target{webBackend(t, "replica", replica), webBackend(t, "primary", describing).at(2), foreign}}, service)
	medium, large := strings.Repeat("m", 1<<20), strings.Repeat("l", 1<<20+1)
	for _, proto := range []string{"HTTP/1.1", "HTTP/2.0"} {
		b := r.browser(t, proto)
		for _, c := range []struct {
			to     string
			body   io.Reader
			status int
			text   string
		}{
			{"region=cc", nil, 200, "Fly-Replay-Src: instance=replica;region=aa;t="},
			{"instance=primary;state=write", strings.NewReader("short"), 200, ";state=write\r"},
			{`region="CC"`, strings.NewReader(medium), 200, "\r\n\r\n" + medium},
			{"region=cc", unsized(medium), 200, "\r\n\r\n" + medium},
			{"region=cc", strings.NewReader(large), 502, "replayed"},
			{"region=cc", unsized(large), 502, "replayed"},
			{"region=aa", nil, 502, "replayed"}, // asks again
			{"app=other", nil, 502, "replayed"},
			{"", nil, 502, "replayed"},
			{"region=dd", nil, 503, ""},
			{"instance=foreign", nil, 503, ""},
			{"instance=primary;region=aa", nil, 503, ""},
		} {
			b.do(t, "POST", "/", c.body, "To", c.to).expect(t, c.status, c.text)
		}
	}
	r.server.Set(r.port, site("web"))
	r.browser(t, "HTTP/2.0").get(t, "/", "To", "region=cc").expect(t, 409, "")
}

func TestReplayToAPreferredInstance(t *testing.T) {
	machine := func(id string) target {
		return webBackend(t, id, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if r.Header.Get("Fly-Replay-Src") == "" {
				w.Header().Set("Fly-Replay", r.Header.Get("To"))
			}
			fmt.Fprintf(w, "%s got %s in place of %q", id, body, r.Header.Values("Fly-Preferred-Instance-Unavailable"))
		})
	}
	dead, foreign := deadBackend(t, "dead").at(3), machine("foreign")
	foreign.app = "tenants"
	service := site("web")
	service.Replay = true
	r := startSites(t, setup{BackendWait: time.Millisecond, targets: []target{machine("near"), machine("far").at(2), dead, foreign}}, service)
	b := r.browser(t, "HTTP/2.0")
	for _, c := range []struct {
		to     string
		status int
		text   string
	}{
		{"prefer_instance=far", 200, "far got form in place of []"},
		{"app=web;prefer_instance=far", 200, "far got form in place of []"},
		{"prefer_instance=far;region=zz", 200, "far got form in place of []"},
		{"prefer_instance=gone", 200, `near got form in place of ["gone"]`},
		{"prefer_instance=dead", 200, `near got form in place of ["dead"]`},
		{"prefer_instance=foreign", 200, `near got form in place of ["foreign"]`},
		{"prefer_instance=gone;region=cc", 200, `far got form in place of ["gone"]`},
		{"prefer_instance=gone;region=zz", 503, ""},
		{"instance=gone", 503, ""},
		{"prefer_instance=", 502, "replayed"},
		{"instance=near;prefer_instance=far", 502, "replayed"},
		{"prefer_instance=far;instance=near", 502, "replayed"},
	} {
		t.Run(c.to, func(t *testing.T) {
			b.do(t, "POST", "/", strings.NewReader("form"), "To", c.to, "Fly-Preferred-Instance-Unavailable", "forged").expect(t, c.status, c.text)
		})
	}
}

func TestListAndEndHTTPClients(t *testing.T) {
	h := newHolder(t)
	a, b := h.backend("a"), h.backend("b").at(1)
	a.hard = 1
	r := startSites(t, setup{targets: []target{a, b}}, site("web"))
	client := r.browser(t, "HTTP/2.0")
	of := func(id string) func(*Connection) bool {
		return func(c *Connection) bool { return id == "" || c.Backend == id }
	}
	expect := func(n int, backend string) func([]Connection, error) {
		return func(list []Connection, err error) {
			t.Helper()
			if err != nil || len(list) != n || n > 0 && (list[0].Backend != backend || list[0].App != "web" || list[0].In == 0) {
				t.Fatalf("%+v, %v; want %d of backend %q", list, err, n, backend)
			}
		}
	}
	client.get(t, "/").expect(t, 200, "a")
	eventually(t, "the request has ended", func() bool { return len(r.log.lines(t, "request")) == 1 })
	expect(1, "a")(r.server.Connections(t.Context(), of("")))
	expect(0, "")(r.server.End(t.Context(), BackendOut, of("")))
	h.start(client, 2)
	h.waitFor(2)
	expect(1, "b")(r.server.Connections(t.Context(), of("b")))
	expect(1, "a")(r.server.End(t.Context(), ByOperator, of("a")))
	(<-h.answers).expect(t, 502, "aborted the request")
	client.get(t, "/").expect(t, 200, "")
	if r.Stats().Accepted != 1 || r.slot(t, "b").Connections == 0 {
		t.Error("ending the requests of one backend has ended the others")
	}
	expect(1, "")(r.server.End(t.Context(), ByOperator, of("")))
	(<-h.answers).expect(t, 0, "")
}

func TestEndingABackendEndsItsWebSockets(t *testing.T) {
	r := startSites(t, setup{targets: []target{webBackend(t, "a", upgrading)}}, plainSite)
	_, in := upgrade(t, r, "")
	if ended, _ := r.server.End(t.Context(), BackendOut, func(c *Connection) bool { return c.Backend == "a" }); len(ended) != 1 {
		t.Fatalf("ended %v", ended)
	}
	_, _ = io.ReadAll(in)
	r.waitIdle(t)
}

func TestDrainShedsClientsWithTheirNextAnswer(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		h := newHolder(t)
		r := startSites(t, setup{Drain: time.Hour, targets: []target{h.backend("a")}}, site("web"))
		h.start(r.browser(t, proto), 1)
		h.waitFor(1)
		r.end()
		<-r.port.Rested()
		h.release()
		(<-h.answers).expect(t, 200, "a")
		r.waitServed(t)
	})
}

// grantingRights gives a right whenever one is asked for.
type grantingRights struct{ relay *webRelay }

func (g grantingRights) Wait(_ context.Context, backend string, _ bool) error {
	g.relay.router.Slots.Get(backend).Rights().AddRights(1)
	return nil
}

func TestRequestWaitsForARight(t *testing.T) {
	limited := webBackend(t, "a", saying("a"))
	limited.hard = 5
	var r webRelay
	r = startSites(t, setup{Rights: grantingRights{&r}}, mesh.Service{App: "web", Mode: mesh.TCP, HTTP: mesh.HTTP1})
	r.router.Strict()
	r.router.Update(snapshot(t, []target{limited}), time.Now())
	sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: h\n\n").expect(t, 200, "a")
	eventually(t, "the right is free again", func() bool { return r.router.Slots.Get("a").Rights().Spare() == 1 })
}
