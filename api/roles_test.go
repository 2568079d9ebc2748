package api

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

// roleTokens contains a valid token for each role. Its secret is the name of the role.
type roleTokens struct{ tokensInterface }

// tokensInterface makes it possible to embed Tokens, which has a method of the same name.
type tokensInterface interface{ Tokens }

func (roleTokens) InvalidReason(string) string { return "" }

func (roleTokens) FindToken(hash string) (Token, bool) {
	for _, role := range []string{RoleRead, RoleAgent, RolePurge, RoleAdmin} {
		if hash == hashToken(role) {
			return Token{Name: "a", Role: role, App: map[string]string{RoleAgent: "web"}[role]}, true
		}
	}
	return Token{}, false
}

// Each route permits exactly the role in the table, and admins.
func TestRoles(t *testing.T) {
	passed := false
	s := New(Config{Token: "settings", Tokens: roleTokens{}, Metrics: http.NotFoundHandler()}, nil, zerolog.Nop())
	endpoints := s.endpoints()
	for i := range endpoints {
		endpoints[i].handler = func(http.ResponseWriter, *http.Request) { passed = true }
	}
	handler := s.authorize(endpoints)
	for _, e := range endpoints {
		route := e.pattern
		method, path, _ := strings.Cut(route, " ")
		path = regexp.MustCompile(`\{[a-z]+\}`).ReplaceAllString(path, "x")
		for _, token := range []string{"settings", RoleAdmin, RoleRead, RoleAgent, RolePurge, "wrong", ""} {
			want := http.StatusForbidden
			switch {
			case token == "settings", token == RoleAdmin, token == e.role:
				want = http.StatusOK
			case token == "wrong" || token == "":
				want = http.StatusUnauthorized
			}
			r := httptest.NewRequest(method, path, nil)
			if token != "" {
				r.Header.Set("Authorization", "Bearer "+token)
			}
			w := httptest.NewRecorder()
			passed = false
			handler.ServeHTTP(w, r)
			if w.Code != want || passed != (want == http.StatusOK) {
				t.Errorf("%s with the token %q: %d, want %d", route, token, w.Code, want)
			}
			if remedy := "use a token with the role " + e.role; want == http.StatusForbidden && !strings.Contains(w.Body.String(), remedy) {
				t.Errorf("%s with the token %q: %s, want %q", route, token, w.Body, remedy)
			}
		}
		if method != http.MethodGet && e.role == RoleRead {
			t.Errorf("%s changes something, and the role read may use it", route)
		}
	}
}

// unavailablePOP cannot read its backends.
type unavailablePOP struct{ POP }

func (unavailablePOP) Backend(context.Context, string) (Backend, error) {
	return Backend{}, Unavailable("the file is gone")
}

// heartbeatRegistry accepts all heartbeats.
type heartbeatRegistry struct{ Registry }

func (heartbeatRegistry) Heartbeat(context.Context, string, Heartbeat) (Heartbeat, error) {
	return Heartbeat{}, nil
}

// The token of an agent for one app is refused for backends of other apps, and if the backend's app
// cannot be read.
func TestAgentApp(t *testing.T) {
	backends := map[string]Backend{"own": {App: "web"}, "other": {App: "shop"}}
	for _, c := range []struct {
		pop  POP
		id   string
		want int
	}{
		{&fakePOP{backends: backends}, "own", http.StatusOK},
		{&fakePOP{backends: backends}, "new", http.StatusOK},
		{&fakePOP{backends: backends}, "other", http.StatusForbidden},
		{unavailablePOP{}, "own", http.StatusServiceUnavailable},
	} {
		s := New(Config{Token: "settings", Tokens: roleTokens{}, Registry: heartbeatRegistry{}, Metrics: http.NotFoundHandler()}, c.pop, zerolog.Nop())
		r := httptest.NewRequest(http.MethodPost, "/api/v1/heartbeat/"+c.id, nil)
		r.Header.Set("Authorization", "Bearer "+RoleAgent)
		w := httptest.NewRecorder()
		s.handler().ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("%T, %s: %d %s, want %d", c.pop, c.id, w.Code, w.Body, c.want)
		}
	}
}

// The server accepts HTTP and HTTPS on the same port.
func TestPlainAndTLS(t *testing.T) {
	trusted := httptest.NewTLSServer(nil) // for its certificate
	defer trusted.Close()
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := New(Config{Ready: func() []string { return nil }, Metrics: http.NotFoundHandler(),
		Certificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &trusted.TLS.Certificates[0], nil }}, nil, zerolog.Nop())
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- server.Serve(ctx, ln) }()
	client := trusted.Client()
	for _, url := range []string{"http://" + ln.Addr().String(), "https://" + ln.Addr().String(), "http://" + ln.Addr().String()} {
		for range 2 { // the second request uses the same connection
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/ready", nil)
			if err != nil {
				t.Fatal(err)
			}
			response, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(response.Body)
			response.Body.Close()
			if err != nil || response.StatusCode != http.StatusOK || !strings.Contains(string(body), "true") {
				t.Errorf("%s: %d %s %v", url, response.StatusCode, body, err)
			}
		}
	}
	client.CloseIdleConnections()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
