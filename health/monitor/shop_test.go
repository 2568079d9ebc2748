package monitor_test

import (
	"bufio"
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
	"github.com/rs/zerolog"
)

// behavior is how an app responds. A status of 0 closes the connection instead.
type behavior func(r *http.Request, header http.Header) (status int)

func status(code int) behavior { return func(*http.Request, http.Header) int { return code } }

// delayed returns a behavior that takes time.
func delayed(d time.Duration, then behavior) behavior {
	return func(r *http.Request, h http.Header) int {
		loops.Sleep(r.Context(), d)
		return then(r, h)
	}
}

var hangs = delayed(time.Hour, status(0))

// byPath returns a behavior that differs for one path.
func byPath(path string, there, elsewhere behavior) behavior {
	return func(r *http.Request, h http.Header) int {
		if r.URL.Path == path {
			return there(r, h)
		}
		return elsewhere(r, h)
	}
}

// filter returns a behavior that differs for the POP's own requests.
func filter(checks, visitors behavior) behavior {
	return func(r *http.Request, h http.Header) int {
		if r.UserAgent() == "edgeproxy-health" {
			return checks(r, h)
		}
		return visitors(r, h)
	}
}

func redirect(to string) behavior {
	return func(_ *http.Request, h http.Header) int {
		h.Set("Location", to)
		return http.StatusFound
	}
}

// app is a backend in memory.
type app struct {
	id string

	mu       sync.Mutex
	behavior behavior
	checks   []*http.Request
}

func (a *app) set(b behavior) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.behavior = b
}

func (a *app) respond(r *http.Request, h http.Header) int {
	a.mu.Lock()
	behave := a.behavior
	if r.UserAgent() == "edgeproxy-health" {
		a.checks = append(a.checks, r)
	}
	a.mu.Unlock()
	return behave(r, h)
}

// takeChecks returns the POP's own requests since the last call.
func (a *app) takeChecks() (checks []*http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	checks, a.checks = a.checks, nil
	return checks
}

func (a *app) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	r, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	res := http.Response{ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}}
	if res.StatusCode = a.respond(r.WithContext(ctx), res.Header); res.StatusCode != 0 {
		_ = res.Write(conn) // the prober may have left
	}
}

// shop is a POP in virtual time with the site shop and its backends near and far. Its method visit stands in for the proxy.
type shop struct {
	t         *testing.T
	near, far *app
	router    *route.Router
	clients   *outcome.Apps
	tracker   *outlier.Tracker
	prober    *monitor.Prober
	running   sync.WaitGroup
	stop      func()
}

func inShop(t *testing.T, name string, do func(s *shop)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &shop{t: t, near: &app{id: "near", behavior: status(200)}, far: &app{id: "far", behavior: status(200)}, clients: new(outcome.Apps)}
			t.Cleanup(s.running.Wait)
			s.start(&mesh.Snapshot{
				Self:     mesh.POP{Node: "eu-1", Region: "eu"},
				Services: []mesh.Service{{App: "shop", HTTP: "1.1", Mode: mesh.TLSTerminate, SNI: []string{"shop.test", "www.shop.test"}}},
				Backends: mesh.NewBackends([]mesh.Backend{
					{ID: "far", App: "shop", Region: "us", Addr: netip.MustParseAddrPort("10.0.0.2:80"), Healthy: true, At: "us-1", Through: "us-1"},
					{ID: "near", App: "shop", Region: "eu", Addr: netip.MustParseAddrPort("10.0.0.1:80"), Healthy: true},
				}...),
			}, func() {})
			do(s)
		})
	})
}

// start begins a new process. restore is called before it runs.
func (s *shop) start(snap *mesh.Snapshot, restore func()) {
	s.router = route.NewRouter(affinity.NewAddresses(0, 0))
	s.router.Update(snap, time.Now())
	s.tracker = outlier.NewTracker(s.router)
	m := monitor.New(monitor.Config{Self: snap.Self, DefaultCheck: mesh.DefaultCheck}, s.router, s, nil, zerolog.Nop())
	prober := monitor.NewProber(m, s.clients, s.tracker, s)
	s.prober = prober
	restore()
	ctx, stop := context.WithCancel(s.t.Context())
	s.stop = stop
	s.running.Go(func() { prober.Run(ctx) })
	s.running.Go(func() { monitor.NewOutliers(prober, zerolog.Nop()).Run(ctx) })
}

// upgrade replaces the process.
func (s *shop) upgrade() {
	s.stop()
	synctest.Wait()
	records, ejections := s.prober.Records(), s.tracker.Save()
	s.start(s.router.Snapshot(), func() {
		s.prober.Restore(records)
		s.tracker.Inherit(ejections, time.Now())
	})
}

func (s *shop) Reaches(netip.Addr) bool { return true }

func (s *shop) DialContext(_ context.Context, _, addr string) (net.Conn, error) {
	if addr != "10.0.0.1:80" {
		return nil, errors.New("refused")
	}
	return s.connect(s.near), nil
}

// Dial implements dialer.Links.
func (s *shop) Dial(context.Context, string, string) (net.Conn, error) { return s.connect(s.far), nil }

func (s *shop) connect(a *app) net.Conn {
	client, server := testkit.Pipe()
	go a.serve(s.t.Context(), server)
	return client
}

// change edits the snapshot. Backends[1] is near.
func (s *shop) change(edit func(*mesh.Snapshot)) {
	snap := *s.router.Snapshot()
	snap.Services = slices.Clone(snap.Services)
	edit(&snap)
	s.router.Update(&snap, time.Now())
}

func (s *shop) route(text string) {
	list, err := httproute.Parse(text)
	if err != nil {
		s.t.Fatal(err)
	}
	s.change(func(snap *mesh.Snapshot) { snap.Services[0].Routes = list })
}

func (s *shop) backend(a *app) *mesh.Backend {
	b, _ := s.router.Snapshot().Backend(a.id)
	return b
}

func client(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }

// visitAt sends a visitor to a backend, counts it as the proxy does, and returns its status.
func (s *shop) visitAt(a *app, who byte, path string) int {
	b, slot, began := s.backend(a), s.router.Slots.Get(a.id), time.Now()
	doubt := func(byWait bool) {
		s.tracker.Doubt(b, slot, outlier.Cause{Client: client(who), ByWait: byWait}, time.Now())
	}
	ctx, leave := context.WithTimeout(s.t.Context(), 30*time.Second)
	defer leave()
	late := time.AfterFunc(max(time.Second, 4*s.page().Took), func() { doubt(true) })
	code := a.respond(httptest.NewRequestWithContext(ctx, "GET", path, nil), http.Header{})
	late.Stop()
	wait := outcome.Wait{Client: client(who), Backend: slot.Streak()}
	switch {
	case code == 0 || code >= 500:
		s.clients.Of("shop").AddAt(outcome.ServerError, wait)
		doubt(false)
	case code < 400:
		s.clients.Of("shop").AddAt(outcome.Served, wait)
		s.clients.Of("shop").Site.Add(&outcome.Visit{Status: code, App: b.App, Time: began, Took: time.Since(began),
			Host: "shop.test", Method: "GET", Path: path, IsHome: path == "/"})
		if path == "/" && outcome.IsRedirect(code) {
			s.tracker.Redirected(slot)
		} else {
			s.tracker.Served(slot, path == "/")
		}
	}
	return code
}

// browse sends a visitor to the near backend for each path, and waits after each until the POP has reacted.
func (s *shop) browse(paths string) {
	for _, path := range strings.Fields(paths) {
		s.visitAt(s.near, 1, path)
		time.Sleep(2 * time.Second)
	}
}

func (s *shop) page() monitor.Page {
	return monitor.Page{Site: "shop", App: "shop", Home: s.clients.Of("shop").Site.Home("shop")}
}

func (s *shop) removeFar() {
	s.change(func(snap *mesh.Snapshot) { snap.Backends = mesh.NewBackends(meshtest.Backends(snap.Backends)[1:]...) })
}

func (s *shop) expectChecks(near, far int) {
	s.t.Helper()
	if n, f := len(s.near.takeChecks()), len(s.far.takeChecks()); n != near || f != far {
		s.t.Errorf("the POP has asked near %d times and far %d times, want %d and %d", n, f, near, far)
	}
}

func (s *shop) expectMisleading(want bool) {
	s.t.Helper()
	if all := s.prober.Misleading(); (len(all) == 1 && all[0].ID == "near" && all[0].Site == "shop") != want {
		s.t.Errorf("these are misleading: %v", all)
	}
}
