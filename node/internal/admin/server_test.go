package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/datalayer"
	"github.com/edgeproxy/edgeproxy/node/internal/status/events"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// fakePOP is a POP that keeps backends and services in memory.
type fakePOP struct {
	api.POP // nil: the tests do not call the other methods

	mu       sync.Mutex
	backends map[string]api.Backend
	services map[string]api.Service
}

func (p *fakePOP) Backends(context.Context) (api.BackendList, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var l api.BackendList // the slice may stay nil, which the API must not send as null
	for _, b := range p.backends {
		l.Backends = append(l.Backends, b)
	}
	l.Total = len(l.Backends)
	return l, nil
}

func (p *fakePOP) Services(context.Context) ([]api.Service, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []api.Service
	for _, s := range p.services {
		all = append(all, s)
	}
	return all, nil
}

func (p *fakePOP) SetService(_ context.Context, app string, set api.ServicePatch) (api.Service, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if set.HealthCheck != nil && *set.HealthCheck == "icmp" {
		return api.Service{}, &mesh.FieldError{Field: "health_check", Message: "icmp is no check"}
	}
	s := p.services[app]
	s.App = app
	if set.HealthCheck != nil {
		s.HealthCheck = *set.HealthCheck
	}
	p.services[app] = s
	return s, nil
}

func (p *fakePOP) DeleteService(_ context.Context, app string, _ bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.services[app]; !ok {
		return api.NotFound("service", app)
	}
	delete(p.services, app)
	return nil
}

func (p *fakePOP) Backend(_ context.Context, id string) (api.Backend, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, ok := p.backends[id]
	if !ok {
		return b, fmt.Errorf("%w: %q; backend list shows what there is", api.ErrNotFound, id)
	}
	return b, nil
}

func (p *fakePOP) CreateBackend(_ context.Context, set api.Patch) (api.Backend, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case set.Weight != nil && *set.Weight < 0:
		return api.Backend{}, &mesh.FieldError{Field: "weight", Message: "-1 is out of range"}
	case p.backends[*set.ID].ID != "":
		return api.Backend{}, fmt.Errorf("%w: %q", api.ErrExists, *set.ID)
	}
	p.backends[*set.ID] = api.Backend{ID: *set.ID, State: "up"}
	return p.backends[*set.ID], nil
}

func (p *fakePOP) UpdateBackend(ctx context.Context, id string, set api.Patch) (api.Backend, error) {
	b, err := p.Backend(ctx, id)
	if err == nil && set.Weight != nil {
		b.Weight = *set.Weight
	}
	return b, err
}

func (p *fakePOP) DeleteBackend(ctx context.Context, id string) error {
	if _, err := p.Backend(ctx, id); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.backends, id)
	return nil
}

func (p *fakePOP) ExplainRequest(_ context.Context, client netip.Addr, app string, _ api.RequestDetails) (route.Explanation, error) {
	return route.Explanation{Client: client.String(), App: app, Reason: route.ReasonNone}, nil
}

func (p *fakePOP) Status(context.Context) (api.Status, error) {
	return api.Status{}, fmt.Errorf("%w: gone", api.ErrUnavailable)
}

// startAPI starts a server for pop, which runs until the test ends. It returns the address.
func startAPI(t *testing.T, cfg ServerConfig, pop api.POP) string {
	t.Helper()
	if cfg.Ready == nil {
		cfg.Ready = func() []string { return nil }
	}
	return serve(t, newTestServer(cfg, pop))
}

func serve(t *testing.T, s *Server) string {
	t.Helper()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String()
}

// The client returns the results and errors of the server's POP, with an ID that needs escaping.
func TestClientImplementsPOP(t *testing.T) {
	const id = "eu/frankfurt 1?#%2F"
	client := dialServer(t, startAPI(t, ServerConfig{Token: "s3cret"}, &fakePOP{backends: map[string]api.Backend{}}), "s3cret")
	var pop api.POP = client
	ctx := t.Context()

	l, err := pop.Backends(ctx)
	if err != nil || l.Backends == nil || len(l.Backends) != 0 {
		t.Fatalf("no backends: got %#v, %v", l, err)
	}
	b, err := pop.CreateBackend(ctx, api.Patch{ID: new(id)})
	if err != nil || b.ID != id {
		t.Fatalf("create: got %+v, %v", b, err)
	}
	if b, err = pop.UpdateBackend(ctx, id, api.Patch{Weight: new(int64(7))}); err != nil || b.Weight != 7 {
		t.Errorf("update: got %+v, %v", b, err)
	}
	if b, err = pop.Backend(ctx, id); err != nil || b.ID != id {
		t.Errorf("get: got %+v, %v", b, err)
	}
	e, err := pop.Explain(ctx, netip.MustParseAddr("2001:db8::1"), "my app&x")
	if err != nil || e.Client != "2001:db8::1" || e.App != "my app&x" || e.Candidates == nil {
		t.Errorf("explain: got %#v, %v", e, err)
	}
	if err := pop.DeleteBackend(ctx, id); err != nil {
		t.Error(err)
	}

	if _, err := pop.Backend(ctx, id); !errors.Is(err, api.ErrNotFound) || strings.Count(err.Error(), "not found") != 1 {
		t.Errorf("removed: got %v, want ErrNotFound and its text once", err)
	}
	if err := pop.DeleteBackend(ctx, id); !errors.Is(err, api.ErrNotFound) {
		t.Errorf("remove twice: got %v", err)
	}
	if _, err := pop.Status(ctx); !errors.Is(err, api.ErrUnavailable) {
		t.Errorf("status: got %v, want ErrUnavailable", err)
	}
	_, _ = pop.CreateBackend(ctx, api.Patch{ID: new("a")})
	if _, err := pop.CreateBackend(ctx, api.Patch{ID: new("a")}); !errors.Is(err, api.ErrExists) {
		t.Errorf("create twice: got %v, want ErrExists", err)
	}
	_, err = pop.CreateBackend(ctx, api.Patch{ID: new("b"), Weight: new(int64(-1))})
	if fe, ok := errors.AsType[*mesh.FieldError](err); !ok || fe.Field != "weight" || fe.Message != "-1 is out of range" {
		t.Errorf("bad weight: got %#v", err)
	}
	for _, name := range []string{"", ".", ".."} {
		if _, err := pop.Backend(ctx, name); !errors.As(err, new(*mesh.FieldError)) {
			t.Errorf("id %q: got %v", name, err)
		}
		if err := client.DrainPOP(ctx, name, api.Drain{}); !errors.As(err, new(*mesh.FieldError)) {
			t.Errorf("drain POP %q: got %v", name, err)
		}
	}
}

func TestClientHealthAndReady(t *testing.T) {
	reasons := []string{"draining"}
	addr := startAPI(t, ServerConfig{Token: "s3cret", Ready: func() []string { return reasons }}, &fakePOP{})
	c := dialServer(t, addr, "") // Health and Ready need no token
	if err := c.Health(t.Context()); err != nil {
		t.Error(err)
	}
	ready, got, err := c.Ready(t.Context())
	if ready || !reflect.DeepEqual(got, reasons) || err != nil {
		t.Errorf("not ready: got %v %v %v", ready, got, err)
	}
	reasons = nil
	ready, got, err = c.Ready(t.Context())
	if !ready || got == nil || len(got) != 0 || err != nil {
		t.Errorf("ready: got %v %#v %v", ready, got, err)
	}
}

// refusingAddr returns an address that refuses connections: it is bound, so that no other program
// can use it, but nothing listens.
func refusingAddr(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	addr, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", addr.(*syscall.SockaddrInet4).Port)
}

// Errors say what is wrong, which address it is about and what to do. They do not reveal the token.
func TestClientErrors(t *testing.T) {
	pop := startAPI(t, ServerConfig{Token: "s3cret"}, &fakePOP{})
	unusedAddr := refusingAddr(t)
	redirectTarget := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the client followed a redirect") }))
	t.Cleanup(redirectTarget.Close)
	fixedServer := func(code int, body string) string {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", redirectTarget.URL)
			w.WriteHeader(code)
			fmt.Fprint(w, body)
		}))
		t.Cleanup(srv.Close)
		return srv.URL
	}
	for _, tc := range []struct {
		name, addr, token string
		wantErr           error
		wantText          []string
	}{
		{"no token", pop, "", nil, []string{pop, "requires a token", "EDGEPROXY_API_TOKEN"}},
		{"wrong token", pop, "guess", nil, []string{pop, "refuses the token", "EDGEPROXY_API_TOKEN"}},
		{"no server", unusedAddr, "", api.ErrUnreachable, []string{unusedAddr, "is edgeproxy running?"}},
		{"another server", fixedServer(404, "404 page not found\n"), "", nil, []string{"404 not found", "is this the POP's api_addr?"}},
		{"a web page", fixedServer(200, "<html>"), "", nil, []string{"is not from edgeproxy's admin API"}},
		{"a redirect", fixedServer(302, ""), "s3cret", nil, []string{"302 found"}},
		{"no content", fixedServer(200, ""), "", nil, []string{"is this the POP's api_addr?"}},
		{"other error", fixedServer(500, `{"error":"disk is full"}`), "", nil, []string{"disk is full"}},
		{"unavailable", fixedServer(503, `{"error":"the file is gone"}`), "", api.ErrUnavailable, []string{"the file is gone"}},
		{"bad request", fixedServer(400, `{"error":"request body is not JSON"}`), "", nil, []string{"request body is not JSON"}},
		{"https for a server without TLS", "https://" + pop, "", api.ErrUnreachable, []string{"server gave HTTP response to HTTPS client"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := dialServer(t, tc.addr, tc.token).Backends(t.Context())
			if err == nil || tc.wantErr != nil && !errors.Is(err, tc.wantErr) {
				t.Fatalf("got %v, want %v", err, tc.wantErr)
			}
			for _, w := range tc.wantText {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("got %q, want it to contain %q", err, w)
				}
			}
			if strings.Contains(err.Error(), "\n") || tc.token != "" && strings.Contains(err.Error(), tc.token) {
				t.Errorf("%q has several lines or contains the token", err)
			}
		})
	}
}

// asOwner returns the handler of a server, to whose requests it adds the run token.
func asOwner(cfg ServerConfig, pop api.POP) http.Handler {
	cfg.RunToken = "run"
	next := newTestServer(cfg, pop).handler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Authorization", "Bearer run")
		next.ServeHTTP(w, r)
	})
}

func dialServer(t *testing.T, addr, token string) *api.Client {
	t.Helper()
	c, err := api.Dial(addr, token)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// newTestServer returns a server for the rows of a fake POP. It has a valid token for each role, whose secret is the
// name of the role. Of the other parts it has an empty feed, no registry, and what a change of rows asks for warnings.
func newTestServer(cfg ServerConfig, rows api.POP) *Server {
	snap := mesh.NewSnapshot(mesh.POP{}, mesh.Rows{}, nil)
	for role, app := range map[string]string{api.RoleRead: "", api.RoleAgent: "web", api.RolePurge: "", api.RoleAdmin: ""} {
		snap.Tokens = append(snap.Tokens, mesh.Token{Name: "a", Hash: hashToken(role), Role: role, App: app})
	}
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(snap, time.Now())
	parts := Parts{Tokens: new(NewTokens(router, nil, time.Now)), Feed: events.New("sa", 1, nil), Losses: losses.New(router, nil, nil)}
	parts.Warnings = warnings.NewTracker(warnings.Parts{Router: router}, nil, zerolog.Nop())
	parts.DB = new(datalayer.Database)
	parts.DB.Replace(&datalayer.Layer{})
	cfg.Metrics = http.NotFoundHandler()
	s := NewServer(cfg, NewRunning(Config{Now: time.Now}, router, parts), zerolog.Nop())
	s.pop = rows
	return s
}
