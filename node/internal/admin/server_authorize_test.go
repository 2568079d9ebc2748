package admin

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

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
)

// Each route permits exactly the role in the table, and admins.
func TestRoles(t *testing.T) {
	passed := false
	s := newTestServer(ServerConfig{Token: "settings"}, nil)
	endpoints := s.endpoints()
	for i := range endpoints {
		endpoints[i].handler = func(http.ResponseWriter, *http.Request) { passed = true }
	}
	handler := s.authorize(endpoints)
	for _, e := range endpoints {
		route := e.pattern
		method, path, _ := strings.Cut(route, " ")
		path = regexp.MustCompile(`\{[a-z]+\}`).ReplaceAllString(path, "x")
		for _, token := range []string{"settings", api.RoleAdmin, api.RoleRead, api.RoleAgent, api.RolePurge, "wrong", ""} {
			want := http.StatusForbidden
			switch {
			case token == "settings", token == api.RoleAdmin, token == e.role:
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
		if method != http.MethodGet && e.role == api.RoleRead {
			t.Errorf("%s changes something, and the role read may use it", route)
		}
	}
}

// unavailablePOP cannot read its backends.
type unavailablePOP struct{ api.POP }

func (unavailablePOP) Backend(context.Context, string) (api.Backend, error) {
	return api.Backend{}, api.Unavailable("the file is gone")
}

// The token of an agent for one app is refused for backends of other apps, and if the backend's app
// cannot be read.
func TestAgentApp(t *testing.T) {
	backends := map[string]api.Backend{"own": {App: "web"}, "other": {App: "shop"}}
	for _, c := range []struct {
		pop  api.POP
		id   string
		want int
	}{
		{&fakePOP{backends: backends}, "own", http.StatusOK},
		{&fakePOP{backends: backends}, "new", http.StatusOK},
		{&fakePOP{backends: backends}, "other", http.StatusForbidden},
		{unavailablePOP{}, "own", http.StatusServiceUnavailable},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/api/v1/heartbeat/"+c.id, nil)
		r.Header.Set("Authorization", "Bearer "+api.RoleAgent)
		newTestServer(ServerConfig{Token: "settings"}, c.pop).handler().ServeHTTP(w, r)
		if strings.Contains(w.Body.String(), replication.ErrNoMesh.Error()) { // it has passed, and the test has no registry
			w.Code = http.StatusOK
		}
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
	server := newTestServer(ServerConfig{Ready: func() []string { return nil },
		Certificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &trusted.TLS.Certificates[0], nil }}, nil)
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

func TestWithoutTokenOnlyReadRoutesPass(t *testing.T) {
	s := newTestServer(ServerConfig{RunToken: "run"}, nil)
	endpoints := s.endpoints()
	for i := range endpoints {
		endpoints[i].handler = func(w http.ResponseWriter, r *http.Request) {
			if seesSecrets(r) || seesPaths(r.Context()) {
				w.WriteHeader(http.StatusAccepted)
			}
		}
	}
	handler := s.authorize(endpoints)
	for _, e := range endpoints {
		method, path, _ := strings.Cut(e.pattern, " ")
		anonymous := http.StatusUnauthorized
		if e.role == api.RoleRead && method == http.MethodGet {
			anonymous = http.StatusOK
		}
		for token, want := range map[string]int{
			"": anonymous, "of-an-earlier-run": anonymous, secretPrefix + "cut": anonymous, "run": http.StatusAccepted,
			secretPrefix + strings.Repeat("a", 26): http.StatusUnauthorized, // of another mesh
		} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, path, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			handler.ServeHTTP(w, r)
			if w.Code != want {
				t.Errorf("%s with the token %q: %d, want %d", e.pattern, token, w.Code, want)
			}
		}
	}
}

func TestHealthNamesTheTokenFile(t *testing.T) {
	const path = "/var/lib/ró uting.db.token"
	w := httptest.NewRecorder()
	newTestServer(ServerConfig{RunTokenFile: path}, nil).handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/health", nil))
	if got := w.Header().Get(api.HeaderTokenFile); got != "/var/lib/r%C3%B3%20uting.db.token" {
		t.Errorf("the header is %q", got)
	}
}
