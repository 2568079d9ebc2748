package clustertests

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// ruleTimeout is the time in which a rule must reach all POPs.
const ruleTimeout = time.Second

// listConnections returns the connections that a POP lists.
func listConnections(t testing.TB, p *harness.POP, args ...string) (list api.Connections) {
	t.Helper()
	code, out, errs := p.Run(t, append([]string{"client", "list", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(out), &list); code != 0 || err != nil {
		t.Fatalf("%d %s %s", code, out, errs)
	}
	return list
}

// TestClients: connections of all POPs are listed, counted and ended, and a rule keeps clients out everywhere.
func TestClients(t *testing.T) {
	t.Parallel()
	m := harness.PlanMesh(t, 2, append(harness.TrustProxyHeaders, harness.NoHealthChecks)...)
	m.POPs[1].SetEnv("EDGEPROXY_RELAY", "goroutine") // the other POP has the epoll relay if the system has epoll
	m.Start(t)
	a, b := m.POPs[0], m.POPs[1]
	one, two := harness.StartBackend(t, "one", "sa"), harness.StartBackend(t, "two", "sa")
	a.Seed(t, one.Row())
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckBackend("192.0.2.1", "one") })
	}

	here, there, other := a.ConnectToBackend(t, "203.0.113.7"), b.ConnectToBackend(t, "203.0.113.8"), b.ConnectToBackend(t, "192.0.2.1")
	if list := listConnections(t, a); list.Total != 1 || list.Connections[0].Backend != "one" || list.Connections[0].App != "myapp" || !strings.HasPrefix(list.Connections[0].Client, "203.0.113.7:") || list.Connections[0].Out == 0 {
		t.Errorf("%+v", list)
	}
	if list := listConnections(t, a, "--all-pops"); list.Total != 3 || len(list.Silent) > 0 {
		t.Errorf("%+v", list)
	}
	if list := listConnections(t, a, "--all-pops", "--client", "203.0.113.0/24", "--by", "client"); list.Total != 2 || len(list.Clients) != 2 || list.Clients[0].Connections != 1 {
		t.Errorf("%+v", list)
	}
	if list := listConnections(t, a, "--all-pops", "--backend", "two"); list.Total != 0 {
		t.Errorf("%+v", list)
	}
	if code, _, errs := a.Run(t, "client", "end"); code != 2 || !strings.Contains(errs, "--client") {
		t.Errorf("without a choice: %d %s", code, errs)
	}
	if code, out, errs := a.Run(t, "client", "end", "--client", "203.0.113.0/24", "--all-pops"); code != 0 || !strings.HasPrefix(out, "2 ") {
		t.Errorf("%d %s %s", code, out, errs)
	}
	for _, v := range []*harness.ClientConn{here, there} {
		if err := harness.CheckClosed(v, harness.ConvergeTimeout); err != nil {
			t.Error(err)
		}
	}
	other.CheckAlive(t)

	refused := func(p *harness.POP, from string) error {
		if v, err := p.DialBackend(from); err == nil {
			v.Close()
			return fmt.Errorf("%s is served", from)
		}
		return nil
	}
	everywhere := func(check func(*harness.POP) error) {
		t.Helper()
		for _, p := range m.POPs {
			harness.Eventually(t, ruleTimeout+harness.ConvergeTimeout/2, func() error { return check(p) })
		}
	}
	code, out, errs := b.Run(t, "client", "deny", "203.0.113.0/24", "--for", "1h")
	if code != 0 || !strings.Contains(out, "deny") {
		t.Fatal(out, errs)
	}
	everywhere(func(p *harness.POP) error { return refused(p, "203.0.113.7") })
	a.ConnectToBackend(t, "192.0.2.9")
	if e := a.Explain(t, "203.0.113.7"); e.Reason != "denied" || !strings.Contains(e.Text, "deny 203.0.113.0/24, added by ") || !strings.Contains(e.Text, "until ") {
		t.Errorf("%+v", e)
	}
	// The rule for the smallest network applies.
	if code, _, errs := a.Run(t, "client", "allow", "203.0.113.7"); code != 0 {
		t.Fatal(errs)
	}
	everywhere(func(p *harness.POP) error { return p.CheckBackend("203.0.113.7", "one") })
	everywhere(func(p *harness.POP) error { return refused(p, "203.0.113.8") })
	if code, out, errs := b.Run(t, "client", "rules", "--json"); code != 0 || strings.Count(out, `"action"`) != 2 {
		t.Errorf("%s %s", out, errs)
	}
	if code, _, errs := b.Run(t, "client", "forget", "203.0.113.0/24"); code != 0 {
		t.Fatal(errs)
	}
	everywhere(func(p *harness.POP) error { return p.CheckBackend("203.0.113.8", "one") })
	// A rule for a country, which ends after 4 s.
	if code, _, errs := a.Run(t, "client", "deny", "br", "--for", "4s"); code != 0 {
		t.Fatal(errs)
	}
	everywhere(func(p *harness.POP) error { return refused(p, "200.160.2.3") })
	everywhere(func(p *harness.POP) error { return p.CheckBackend("200.160.2.3", "one") })
	for _, wrong := range []string{"203.0.113.0/33", "brazil", ""} {
		if code, _, errs := a.Run(t, "client", "deny", wrong); code != 2 || !strings.Contains(errs, "use a network such as") {
			t.Errorf("%q: %d %s", wrong, code, errs)
		}
	}

	// Connections to a drained backend stay open, unless the service ends them.
	other.CheckAlive(t)
	if code, _, errs := a.Run(t, "backend", "drain", "one"); code != 0 {
		t.Fatal(errs)
	}
	a.Seed(t, two.Row())
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return b.CheckBackend("192.0.2.1", "two") })
	other.CheckAlive(t)
	if code, _, errs := a.Run(t, "service", "set", "myapp", "--end-connections", "drained"); code != 0 {
		t.Fatal(errs)
	}
	if err := harness.CheckClosed(other, harness.ConvergeTimeout); err != nil {
		t.Error(err)
	}
}

// TestAgentToken: a token with the role agent registers backends of its app, and nothing else.
func TestAgentToken(t *testing.T) {
	t.Parallel()
	const settings = "correct-horse-battery-staple"
	p := harness.NewPOP(t, harness.AllowLoopback, "EDGEPROXY_API_TOKEN="+settings)
	p.Token = settings
	p.Start(t)
	code, secret, errs := p.Run(t, "token", "add", "deploy", "--role", "agent", "--app", "web")
	if code != 0 {
		t.Fatal(errs)
	}
	p.Token = strings.TrimSpace(secret)
	for _, c := range []struct {
		method, path, body string
		want               int
	}{
		{"POST", "/api/v1/register", `{"id":"w","app":"web","region":"us","ip":"127.0.0.1","port":9}`, 201},
		{"POST", "/api/v1/heartbeat/w", "", 200},
		{"POST", "/api/v1/register", `{"id":"d","app":"db","region":"us","ip":"127.0.0.1","port":9}`, 403},
		{"POST", "/api/v1/register", `{"id":"w","app":"db"}`, 403},
		{"DELETE", "/api/v1/backends/w", "", 403},
		{"GET", "/api/v1/backends", "", 403},
		{"POST", "/api/v1/tokens", `{"name":"x","role":"admin"}`, 403},
		{"DELETE", "/api/v1/backends/w?registered=true", "", 204},
	} {
		if got := p.MustRequest(t, c.method, c.path, c.body); got.Code != c.want {
			t.Errorf("%s %s %s: %+v, want %d", c.method, c.path, c.body, got, c.want)
		}
	}
	p.Token = settings
	p.MustRequest(t, "POST", "/api/v1/register", `{"id":"d","app":"db","region":"us","ip":"127.0.0.1","port":9}`)
	p.Token = strings.TrimSpace(secret)
	for _, path := range []string{"/api/v1/heartbeat/d", "/api/v1/register"} {
		if got := p.MustRequest(t, "POST", path, map[bool]string{true: `{"id":"d"}`}[strings.HasSuffix(path, "register")]); got.Code != 403 {
			t.Errorf("%s of another app's backend: %+v", path, got)
		}
	}
	// The history names the token.
	p.Token = settings
	code, secret, errs = p.Run(t, "token", "add", "anna", "--role", "admin")
	if code != 0 {
		t.Fatal(errs)
	}
	p.Token = strings.TrimSpace(secret)
	if got := p.MustRequest(t, "POST", "/api/v1/backends", `{"id":"x","region":"us","addr":"127.0.0.1:9"}`); got.Code != 201 {
		t.Fatalf("%+v", got)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if c := p.LatestChange(t); c.By != "anna" || c.Via != "api" {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	// A backup from before the token was revoked does not make it valid again.
	backup := filepath.Join(t.TempDir(), "old.db")
	p.Token = settings
	for _, args := range [][]string{{"backup", backup}, {"token", "revoke", "anna"}, {"restore", backup}} {
		if code, _, errs := p.Run(t, args...); code != 0 {
			t.Fatal(args, errs)
		}
	}
	p.Token = strings.TrimSpace(secret)
	if got := p.MustRequest(t, "GET", "/api/v1/status", ""); got.Code != 401 {
		t.Errorf("after a restore the revoked token is worth something: %+v", got)
	}
}

// TestAPIByHTTPS: the API serves HTTPS with the POP's certificates, and plain HTTP on the same port.
func TestAPIByHTTPS(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	authority := harness.NewCA(t)
	authority.Issue(t, "pop.example.com").Install(t, filepath.Join(dir, "api"))
	p := harness.NewPOP(t, "EDGEPROXY_CERT_DIR="+dir)
	p.Start(t)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority.Pool, ServerName: "pop.example.com", MinVersion: tls.VersionTLS12}}}
	defer client.CloseIdleConnections()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+p.API+"/api/v1/status", nil)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		t.Errorf("%s", answer.Status)
	}
	if got := p.MustRequest(t, "GET", "/api/v1/status", ""); got.Code != 200 {
		t.Errorf("plain HTTP: %+v", got)
	}
}
