package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakePOP is an admin API that records all requests. A test can set its status code.
type fakePOP struct {
	*httptest.Server

	mu       sync.Mutex
	requests []string
	bodies   []string
	code     int  // for all responses; 0: registers the backend
	known    bool // the backend is registered
	ttl      int  // seconds
}

func newFakePOP(t *testing.T) *fakePOP {
	p := &fakePOP{ttl: 60} // allows 5 s for each request
	p.Server = httptest.NewServer(p)
	t.Cleanup(p.Close)
	return p
}

func (p *fakePOP) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body strings.Builder
	_ = json.NewEncoder(&body).Encode(readAll(r))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests, p.bodies = append(p.requests, r.Method+" "+r.URL.RequestURI()), append(p.bodies, body.String())
	code, answer := p.code, fmt.Sprintf(`{"ttl_secs":%d}`, p.ttl)
	switch {
	case code != 0:
		answer = `{"error":"set by the test"}`
	case r.Method == "DELETE":
		code, p.known = 204, false
	case strings.HasSuffix(r.URL.Path, "/register"):
		code, p.known = 201, true
	case !p.known:
		code, answer = 404, `{"error":"not registered"}`
	default:
		code = 200
	}
	w.WriteHeader(code)
	if code != 204 {
		_, _ = w.Write([]byte(answer))
	}
}

func readAll(r *http.Request) (v map[string]any) {
	_ = json.NewDecoder(r.Body).Decode(&v)
	return v
}

// setCode sets the status code of all further responses; 0: normal ones. With forget the POP also
// forgets the backend.
func (p *fakePOP) setCode(code int, forget bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.code = code
	p.known = p.known && !forget
}

// count returns the number of requests that start with prefix.
func (p *fakePOP) count(prefix string) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, request := range p.requests {
		if strings.HasPrefix(request, prefix) {
			n++
		}
	}
	return n
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for start := time.Now(); !condition(); <-time.After(5 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}

func configOf(pops ...*fakePOP) Config {
	c := Config{Backend: api.Registration{ID: new("a"), Region: new("sa"), Addr: new("10.0.0.1:80")}, Interval: 10 * time.Millisecond}
	for _, p := range pops {
		c.POPs = append(c.POPs, p.URL)
	}
	return c
}

// run starts an agent. stop stops it and returns the result of Run.
func run(t *testing.T, c Config) (stop func() error) {
	t.Helper()
	a, err := New(c, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	return func() error { cancel(); return <-ended }
}

func TestRegisterAndHeartbeat(t *testing.T) {
	needs.Slow(t)
	first, second := newFakePOP(t), newFakePOP(t)
	stop := run(t, configOf(first, second))
	eventually(t, "heartbeats", func() bool { return first.count("POST /api/v1/heartbeat/a") > 2 })
	if n := second.count(""); n > 0 {
		t.Errorf("the second POP got %d requests while the first one works, want none", n)
	}
	first.setCode(0, true)
	eventually(t, "the second registration", func() bool { return first.count("POST /api/v1/register") == 2 })
	first.setCode(503, false)
	eventually(t, "heartbeats to the second POP", func() bool { return second.count("POST /api/v1/heartbeat/a") > 2 })
	if second.count("POST /api/v1/register") != 1 {
		t.Error("the backend was not registered with the second POP exactly once")
	}
	second.setCode(401, false)
	<-time.After(50 * time.Millisecond) // after a successful registration no error stops the agent
	second.setCode(0, false)
	before := second.count("POST /api/v1/heartbeat")
	eventually(t, "more heartbeats", func() bool { return second.count("POST /api/v1/heartbeat") > before })
	if err := stop(); err != nil {
		t.Errorf("run: %v", err)
	}
	if first.count("DELETE")+second.count("DELETE /api/v1/backends/a") != 1 {
		t.Errorf("requests %q and %q, want one DELETE", first.requests, second.requests)
	}
}

// If the configured interval is longer than the TTL, the agent logs one warning and sends
// heartbeats often enough.
func TestIntervalBeyondTTL(t *testing.T) {
	needs.Slow(t)
	p := newFakePOP(t)
	p.ttl = 1
	c := configOf(p)
	c.Interval = time.Hour
	var log bytes.Buffer
	a, err := New(c, zerolog.New(&log))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	eventually(t, "heartbeats", func() bool { return p.count("POST /api/v1/heartbeat/a") > 1 })
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if text := log.String(); strings.Count(text, `"interval_ms":3600000`) != 1 || !strings.Contains(text, `"interval_ms":3600000,"ttl_ms":1000,`) {
		t.Errorf("log %s, want one warning about the interval", text)
	}
}

// Run returns an error if the first registration is rejected, and does not delete the other backend
// with the same ID. Other errors are retried.
func TestRejectedRegistration(t *testing.T) {
	needs.Slow(t)
	for _, code := range []int{401, 409} {
		p := newFakePOP(t)
		p.setCode(code, false)
		a, err := New(configOf(p), zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		if err := a.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "cannot register backend a: ") {
			t.Errorf("%d: %v", code, err)
		}
		if p.count("DELETE") > 0 {
			t.Errorf("%d: the agent deleted a backend that it had not registered", code)
		}
	}
	p := newFakePOP(t)
	p.setCode(500, false)
	stop := run(t, configOf(p))
	eventually(t, "a retry", func() bool { return p.count("POST /api/v1/register") > 1 })
	if err := stop(); err != nil || p.count("DELETE") > 0 {
		t.Errorf("run: %v, requests %q; want no error and no DELETE", err, p.requests)
	}
}

// At the end the agent deletes only a backend with its own address. If an operator has created one
// with the same ID in the meantime, it deletes nothing.
func TestUnregister(t *testing.T) {
	needs.Slow(t)
	p := newFakePOP(t)
	stop := run(t, configOf(p))
	eventually(t, "heartbeats", func() bool { return p.count("POST /api/v1/heartbeat/a") > 1 })
	if err := stop(); err != nil || p.count("DELETE /api/v1/backends/a?addr=10.0.0.1%3A80&registered=true") != 1 {
		t.Errorf("run: %v, requests %q; want one DELETE with the address", err, p.requests)
	}

	p = newFakePOP(t)
	stop = run(t, configOf(p))
	eventually(t, "heartbeats", func() bool { return p.count("POST /api/v1/heartbeat/a") > 1 })
	p.setCode(404, true)
	eventually(t, "the second registration", func() bool { return p.count("POST /api/v1/register") > 1 })
	p.setCode(409, false)
	before := p.count("POST /api/v1/register")
	eventually(t, "retries", func() bool { return p.count("POST /api/v1/register") > before+1 })
	if err := stop(); err != nil || p.count("DELETE") > 0 {
		t.Errorf("run: %v, requests %q; want no DELETE", err, p.requests)
	}
}

// After a failure the agent returns to the preferred POP, but not before retryPreferredAfter.
func TestReturnToPreferredPOP(t *testing.T) {
	first, second := newFakePOP(t), newFakePOP(t)
	pops, err := dialPOPs(Config{POPs: []string{first.URL, second.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer pops.close()
	register := func() (addr string) {
		err := pops.tryInTurn(t.Context(), time.Minute, func(ctx context.Context, c *api.Client) error {
			addr = c.Addr()
			_, err := c.Register(ctx, api.Registration{})
			return err
		})
		if err != nil {
			addr = err.Error()
		}
		return addr
	}
	expect := func(what, got string, want *fakePOP) {
		t.Helper()
		if got != strings.TrimPrefix(want.URL, "http://") {
			t.Errorf("%s: %s, want %s", what, got, want.URL)
		}
	}
	expect("at first", register(), first)
	first.setCode(500, false)
	expect("the first one failed", register(), second)
	first.setCode(0, false)
	expect("soon after", register(), second)
	pops.failedAt[0] = time.Now().Add(-2 * retryPreferredAfter)
	expect("later", register(), first)
	first.setCode(404, false) // the same on every POP
	_ = register()
	if pops.current != 0 {
		t.Error("status 404 led to the next POP")
	}
}

func TestDelays(t *testing.T) {
	a := &Agent{ttl: time.Minute}
	for range 100 {
		if d := a.heartbeatInterval(); d > 20*time.Second || d < 18*time.Second {
			t.Fatalf("heartbeats each %s", d)
		}
		for failed, want := range []time.Duration{minRetryDelay, 2 * minRetryDelay, 4 * minRetryDelay} {
			if d := a.retryDelay(failed); d < want/2 || d > want {
				t.Fatalf("pause %s after %d failures", d, failed)
			}
		}
		if d := a.retryDelay(1000); d > maxRetryDelay || d < maxRetryDelay/2 {
			t.Fatalf("pause %s after very many failures", d)
		}
	}
	a.cfg.Interval = 50 * time.Second // too long: with one lost heartbeat the backend would expire
	if d := a.heartbeatInterval(); d > 30*time.Second || d < 27*time.Second {
		t.Errorf("heartbeats each %s, half the TTL is 30s", d)
	}
	a.ttl = time.Second
	if d := a.retryDelay(1000); d > minRetryDelay {
		t.Errorf("pause %s with a TTL of a second", d)
	}
}

func TestConfig(t *testing.T) {
	valid := configOf(&fakePOP{Server: &httptest.Server{URL: "10.0.0.1:8180"}})
	for what, invalidate := range map[string]func(*Config){
		"no id": func(c *Config) { c.Backend.ID = nil }, "no address": func(c *Config) { c.Backend.Addr = nil },
		"a host name as address": func(c *Config) { c.Backend.Addr = new("web:80") }, "no POP": func(c *Config) { c.POPs = nil }, "invalid POP": func(c *Config) { c.POPs = []string{"x"} },
		"invalid token": func(c *Config) { c.Token = "\n" },
	} {
		c := valid
		invalidate(&c)
		if _, err := New(c, zerolog.Nop()); err == nil {
			t.Errorf("%s: no error", what)
		}
	}
	if _, err := New(valid, zerolog.Nop()); err != nil {
		t.Error(err)
	}
	for _, err := range []error{api.ErrExists, api.ErrToken, &mesh.FieldError{}} {
		if !isPermanent(err) || !isAnswer(err) {
			t.Errorf("%v is not permanent", err)
		}
	}
	if isPermanent(errors.New("x")) || isPermanent(api.ErrNotFound) || !isAnswer(api.ErrNotFound) || isAnswer(api.ErrUnavailable) {
		t.Error("an unknown error or ErrNotFound is permanent, or ErrNotFound is no answer, or ErrUnavailable is one")
	}
}
