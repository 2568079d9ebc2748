package api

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

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
)

// fakePOP is a POP that keeps backends and services in memory.
type fakePOP struct {
	POP // nil: the tests do not call the other methods

	mu       sync.Mutex
	backends map[string]Backend
	services map[string]Service
}

func (p *fakePOP) Backends(context.Context) (BackendList, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var l BackendList // the slice may stay nil, which the API must not send as null
	for _, b := range p.backends {
		l.Backends = append(l.Backends, b)
	}
	l.Total = len(l.Backends)
	return l, nil
}

func (p *fakePOP) Services(context.Context) ([]Service, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []Service
	for _, s := range p.services {
		all = append(all, s)
	}
	return all, nil
}

func (p *fakePOP) SetService(_ context.Context, app string, set ServicePatch) (Service, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if set.HealthCheck != nil && *set.HealthCheck == "icmp" {
		return Service{}, &mesh.FieldError{Field: "health_check", Message: "icmp is no check"}
	}
	s := p.services[app]
	s.App = app
	if set.HealthCheck != nil {
		s.HealthCheck = *set.HealthCheck
	}
	p.services[app] = s
	return s, nil
}

func (p *fakePOP) DeleteService(_ context.Context, app string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.services[app]; !ok {
		return NotFound("service", app)
	}
	delete(p.services, app)
	return nil
}

func (p *fakePOP) Backend(_ context.Context, id string) (Backend, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, ok := p.backends[id]
	if !ok {
		return b, fmt.Errorf("%w: %q; backend list shows what there is", ErrNotFound, id)
	}
	return b, nil
}

func (p *fakePOP) CreateBackend(_ context.Context, set Patch) (Backend, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case set.Weight != nil && *set.Weight < 0:
		return Backend{}, &mesh.FieldError{Field: "weight", Message: "-1 is out of range"}
	case p.backends[*set.ID].ID != "":
		return Backend{}, fmt.Errorf("%w: %q", ErrExists, *set.ID)
	}
	p.backends[*set.ID] = Backend{ID: *set.ID, State: "up"}
	return p.backends[*set.ID], nil
}

func (p *fakePOP) UpdateBackend(ctx context.Context, id string, set Patch) (Backend, error) {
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

func (p *fakePOP) Explain(_ context.Context, client netip.Addr, app string) (route.Explanation, error) {
	return route.Explanation{Client: client.String(), App: app, Reason: route.ReasonNone}, nil
}

func (p *fakePOP) Status(context.Context) (Status, error) {
	return Status{}, fmt.Errorf("%w: gone", ErrUnavailable)
}

// startAPI starts a server for pop, which runs until the test ends. It returns the address.
func startAPI(t *testing.T, cfg Config, pop POP) string {
	t.Helper()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if cfg.Ready == nil {
		cfg.Ready = func() []string { return nil }
	}
	cfg.Metrics = http.NotFoundHandler()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- New(cfg, pop, zerolog.Nop()).Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return ln.Addr().String()
}

func dialTest(t *testing.T, addr, token string) *Client {
	t.Helper()
	c, err := Dial(addr, token)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// The client returns the results and errors of the server's POP, with an ID that needs escaping.
func TestClientImplementsPOP(t *testing.T) {
	const id = "eu/frankfurt 1?#%2F"
	client := dialTest(t, startAPI(t, Config{Token: "s3cret"}, &fakePOP{backends: map[string]Backend{}}), "s3cret")
	var pop POP = client
	ctx := t.Context()

	l, err := pop.Backends(ctx)
	if err != nil || l.Backends == nil || len(l.Backends) != 0 {
		t.Fatalf("no backends: got %#v, %v", l, err)
	}
	b, err := pop.CreateBackend(ctx, Patch{ID: new(id)})
	if err != nil || b.ID != id {
		t.Fatalf("create: got %+v, %v", b, err)
	}
	if b, err = pop.UpdateBackend(ctx, id, Patch{Weight: new(int64(7))}); err != nil || b.Weight != 7 {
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

	if _, err := pop.Backend(ctx, id); !errors.Is(err, ErrNotFound) || strings.Count(err.Error(), "not found") != 1 {
		t.Errorf("removed: got %v, want ErrNotFound and its text once", err)
	}
	if err := pop.DeleteBackend(ctx, id); !errors.Is(err, ErrNotFound) {
		t.Errorf("remove twice: got %v", err)
	}
	if _, err := pop.Status(ctx); !errors.Is(err, ErrUnavailable) {
		t.Errorf("status: got %v, want ErrUnavailable", err)
	}
	_, _ = pop.CreateBackend(ctx, Patch{ID: new("a")})
	if _, err := pop.CreateBackend(ctx, Patch{ID: new("a")}); !errors.Is(err, ErrExists) {
		t.Errorf("create twice: got %v, want ErrExists", err)
	}
	_, err = pop.CreateBackend(ctx, Patch{ID: new("b"), Weight: new(int64(-1))})
	if fe, ok := errors.AsType[*mesh.FieldError](err); !ok || fe.Field != "weight" || fe.Message != "-1 is out of range" {
		t.Errorf("bad weight: got %#v", err)
	}
	for _, name := range []string{"", ".", ".."} {
		if _, err := pop.Backend(ctx, name); !errors.As(err, new(*mesh.FieldError)) {
			t.Errorf("id %q: got %v", name, err)
		}
		if err := client.DrainPOP(ctx, name, Drain{}); !errors.As(err, new(*mesh.FieldError)) {
			t.Errorf("drain POP %q: got %v", name, err)
		}
	}
}

func TestClientHealthAndReady(t *testing.T) {
	reasons := []string{"draining"}
	addr := startAPI(t, Config{Token: "s3cret", Ready: func() []string { return reasons }}, &fakePOP{})
	c := dialTest(t, addr, "") // Health and Ready need no token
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
	pop := startAPI(t, Config{Token: "s3cret"}, &fakePOP{})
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
		{"no server", unusedAddr, "", ErrUnreachable, []string{unusedAddr, "is edgeproxy running?"}},
		{"another server", fixedServer(404, "404 page not found\n"), "", nil, []string{"404 not found", "is this the POP's api_addr?"}},
		{"a web page", fixedServer(200, "<html>"), "", nil, []string{"is not from edgeproxy's admin API"}},
		{"a redirect", fixedServer(302, ""), "s3cret", nil, []string{"302 found"}},
		{"no content", fixedServer(200, ""), "", nil, []string{"is this the POP's api_addr?"}},
		{"other error", fixedServer(500, `{"error":"disk is full"}`), "", nil, []string{"disk is full"}},
		{"unavailable", fixedServer(503, `{"error":"the file is gone"}`), "", ErrUnavailable, []string{"the file is gone"}},
		{"bad request", fixedServer(400, `{"error":"request body is not JSON"}`), "", nil, []string{"request body is not JSON"}},
		{"https for a server without TLS", "https://" + pop, "", ErrUnreachable, []string{"server gave HTTP response to HTTPS client"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := dialTest(t, tc.addr, tc.token).Backends(t.Context())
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

// A request ends with the caller's context, and fails if the response is too long.
func TestClientLimits(t *testing.T) {
	var started sync.WaitGroup
	started.Add(1)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/status") {
			started.Done()
			<-r.Context().Done()
			return
		}
		chunk := []byte(strings.Repeat(" ", 1<<20))
		for {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
	}))
	defer srv.Close()
	c := dialTest(t, srv.URL, "")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() {
		started.Wait()
		cancel()
	}()
	if _, err := c.Status(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled: got %v", err)
	}
	if c.maxResponseBytes != maxResponseBytes {
		t.Errorf("responses are limited to %d bytes, want %d", c.maxResponseBytes, maxResponseBytes)
	}
	c.maxResponseBytes = 3 << 20 // the default takes seconds with the race detector
	if _, err := c.Backends(t.Context()); err == nil || !strings.Contains(err.Error(), "larger than 3 MiB") {
		t.Errorf("endless: got %v", err)
	}
}

func TestDial(t *testing.T) {
	for addr, want := range map[string]string{
		"127.0.0.1:8180":                 "127.0.0.1:8180",
		" localhost:8180 ":               "localhost:8180",
		":8180":                          "127.0.0.1:8180",
		"0.0.0.0:8180":                   "127.0.0.1:8180",
		"[::]:8180":                      "127.0.0.1:8180",
		"[2001:db8::1]:8180":             "[2001:db8::1]:8180",
		"http://pop.example:80":          "pop.example:80",
		"https://pop.example/edgeproxy/": "pop.example",
	} {
		c, err := Dial(addr, "")
		if err != nil || c.Addr() != want {
			t.Errorf("Dial(%q): got %v, %v, want %s", addr, c, err, want)
		}
	}
	for _, addr := range []string{"", "8180", "pop.example", "pop.example:", "http://", "http://0.0.0.0", "ftp://pop.example:1", "unix:///run/x", "http://user:pass@pop.example", "pop.example:80?x=y", "pop.example:http x"} {
		if _, err := Dial(addr, ""); err == nil {
			t.Errorf("Dial(%q): no error", addr)
		} else if strings.Contains(err.Error(), "\n") {
			t.Errorf("Dial(%q): %v", addr, err)
		}
	}
	if _, err := Dial("127.0.0.1:8180", "two\nlines"); err == nil || strings.Contains(err.Error(), "two") {
		t.Errorf("token with a line break: got %v", err)
	}
}
