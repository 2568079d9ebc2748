package services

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
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// waitForList waits until all POPs that "client list" asks answer in time, and the list is right.
// A timed test has one try.
func waitForList(t *testing.T, p *harness.POP, flags string, isRight func(api.Connections) bool) {
	t.Helper()
	harness.Eventually(t, harness.TimeLimit(t, 0), func() error {
		var list api.Connections
		code, out, errs := p.Run(t, strings.Fields("client list --json "+flags)...)
		if json.Unmarshal([]byte(out), &list) != nil || code != 0 || len(list.Silent) > 0 || !isRight(list) {
			return fmt.Errorf("client list %s: exit code %d: %s%s", flags, code, out, errs)
		}
		return nil
	})
}

// TestRulesOfAnAppHoldAtTheDefaultListener: both relays, explain and status agree, also with a second app.
func TestRulesOfAnAppHoldAtTheDefaultListener(t *testing.T) {
	needs.Declare(t, needs.Time)
	const office, stranger = "192.0.2.1", "203.0.113.7"
	m := harness.PlanMesh(t, 2, append(harness.TrustProxyHeaders, harness.NoHealthChecks)...)
	m.POPs[1].SetEnv("EDGEPROXY_RELAY", "goroutine")
	m.POPs[1].SetEnv("EDGEPROXY_APP", "*")
	m.Start(t)
	a := m.POPs[0]
	a.Seed(t, harness.StartBackend(t, "one", "sa").Row())
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend(stranger, "one") })
	}
	a.MustRun(t, "client", "allow", office, "--app", "myapp")
	a.MustRun(t, "client", "deny", "all", "--app", "myapp")
	a.Seed(t, harness.StartBackend(t, "two", "sa").Row())
	a.MustRun(t, "backend", "set", "two", "--app", "blog")
	a.MustRun(t, "service", "set", "blog", "--default", "--force")
	for _, p := range m.POPs {
		p.ConnectToBackend(t, office).Close()
		if conn, err := p.DialBackend(stranger); err == nil {
			conn.Close()
			t.Error("a stranger is served")
		}
		if _, out, _ := p.Run(t, "explain", stranger, "--app", "blog"); !strings.Contains(out, "refused by a rule: deny all for the app myapp") {
			t.Errorf("explain says: %s", out)
		}
		harness.Eventually(t, harness.WaitTimeout, func() error {
			if _, out, _ := p.Run(t, "status"); !strings.Contains(out, `refuses clients of app "blog" by the rule deny all for the app myapp`) {
				return fmt.Errorf("status says: %s", out)
			}
			return nil
		})
	}
	a.MustRun(t, "backend", "disable", "one")
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend(stranger, "two") })
	}
	harness.ExpectExit(t, a, "backend enable one", 2, "--listen :PORT or --private")
}

// TestClients: connections of all POPs are listed, counted and ended, and a rule keeps clients out everywhere.
func TestClients(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	m := harness.PlanMesh(t, 2, append(harness.TrustProxyHeaders, harness.NoHealthChecks, harness.LongConnectTimeout)...)
	m.POPs[1].SetEnv("EDGEPROXY_RELAY", "goroutine") // the other POP has the epoll relay if the system has epoll
	m.Start(t)
	a, b := m.POPs[0], m.POPs[1]
	one, two := harness.StartBackend(t, "one", "sa"), harness.StartBackend(t, "two", "sa")
	a.Seed(t, one.Row())
	for _, p := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return p.CheckBackend("192.0.2.1", "one") })
		p.WaitForNoConnections(t)
	}

	here, there, other := a.ConnectToBackend(t, "203.0.113.7"), b.ConnectToBackend(t, "203.0.113.8"), b.ConnectToBackend(t, "192.0.2.1")
	waitForList(t, a, "", func(l api.Connections) bool { // the POP may count bytes after the client has them
		c := l.Connections
		return l.Total == 1 && c[0].Backend == "one" && c[0].App == "myapp" && strings.HasPrefix(c[0].Client, "203.0.113.7:") && c[0].Out > 0
	})
	waitForList(t, a, "--all-pops", func(l api.Connections) bool { return l.Total == 3 })
	waitForList(t, a, "--all-pops --client 203.0.113.0/24 --by client", func(l api.Connections) bool {
		return l.Total == 2 && len(l.Clients) == 2 && l.Clients[0].Connections == 1
	})
	waitForList(t, a, "--all-pops --backend two", func(l api.Connections) bool { return l.Total == 0 })
	harness.ExpectExit(t, a, "client end", 2, "--client")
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
			began := time.Now()
			harness.Eventually(t, harness.ConvergeTimeout, func() error { return check(p) })
			expectWithin(t, 6*time.Second, began, "the change of a rule")
		}
	}
	harness.ExpectOutput(t, b, "client deny 203.0.113.0/24 --for 1h", "deny")
	everywhere(func(p *harness.POP) error { return refused(p, "203.0.113.7") })
	a.ConnectToBackend(t, "192.0.2.9")
	if e := a.Explain(t, "203.0.113.7"); e.Reason != "denied" || !strings.Contains(e.Text, "deny 203.0.113.0/24, added by ") || !strings.Contains(e.Text, "until ") {
		t.Errorf("%+v", e)
	}
	// The rule for the smallest network applies.
	a.MustRun(t, "client", "allow", "203.0.113.7")
	everywhere(func(p *harness.POP) error { return p.CheckBackend("203.0.113.7", "one") })
	everywhere(func(p *harness.POP) error { return refused(p, "203.0.113.8") })
	if code, out, errs := b.Run(t, "client", "rules", "--json"); code != 0 || strings.Count(out, `"action"`) != 2 {
		t.Errorf("%s %s", out, errs)
	}
	b.MustRun(t, "client", "forget", "203.0.113.0/24")
	everywhere(func(p *harness.POP) error { return p.CheckBackend("203.0.113.8", "one") })
	// A rule for a country gets its early end only after all POPs have obeyed it.
	a.MustRun(t, "client", "deny", "br", "--for", "1h")
	everywhere(func(p *harness.POP) error { return refused(p, "200.160.2.3") })
	asked := time.Now()
	a.MustRun(t, "client", "deny", "br", "--for", "5s")
	added := time.Now()
	harness.Eventually(t, harness.WaitTimeout, func() error { return a.CheckBackend("200.160.2.3", "one") })
	if took := time.Since(asked); took < 3*time.Second {
		t.Errorf("a rule for 5 s has ended after %s", took)
	}
	expectWithin(t, 7*time.Second, added, "a rule for 5 s")
	everywhere(func(p *harness.POP) error { return p.CheckBackend("200.160.2.3", "one") })
	for _, wrong := range []string{"203.0.113.0/33", "brazil", ""} {
		if code, _, errs := a.Run(t, "client", "deny", wrong); code != 2 || !strings.Contains(errs, "use a network such as") {
			t.Errorf("%q: %d %s", wrong, code, errs)
		}
	}

	// Connections to a drained backend stay open, unless the service ends them.
	other.CheckAlive(t)
	a.MustRun(t, "backend", "drain", "one")
	a.Seed(t, two.Row())
	harness.Eventually(t, harness.WaitTimeout, func() error { return b.CheckBackend("192.0.2.1", "two") })
	other.CheckAlive(t)
	a.MustRun(t, "service", "set", "myapp", "--end-connections", "drained")
	if err := harness.CheckClosed(other, harness.ConvergeTimeout); err != nil {
		t.Error(err)
	}
}

// TestAgentToken: a token with the role agent registers backends of its app, and nothing else.
func TestAgentToken(t *testing.T) {
	needs.Declare(t, needs.Time)
	const settings = "correct-horse-battery-staple"
	p := harness.NewPOP(t, harness.AllowLoopback, "EDGEPROXY_API_TOKEN="+settings)
	p.Token = settings
	p.Start(t)
	secret := p.MustRun(t, "token", "add", "deploy", "--role", "agent", "--app", "web")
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
	secret = p.MustRun(t, "token", "add", "anna", "--role", "admin")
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
		p.MustRun(t, args...)
	}
	p.Token = strings.TrimSpace(secret)
	if got := p.MustRequest(t, "GET", "/api/v1/status", ""); got.Code != 401 {
		t.Errorf("after a restore the revoked token is worth something: %+v", got)
	}
}

// TestAPIByHTTPS: the API serves HTTPS with the POP's certificates, and plain HTTP on the same port.
func TestAPIByHTTPS(t *testing.T) {
	needs.Declare(t, needs.Time)
	dir := t.TempDir()
	authority := harness.NewCA(t)
	authority.Issue(t, "pop.example.com").Install(t, filepath.Join(dir, "api"))
	p := harness.NewPOP(t, "EDGEPROXY_CERT_DIR="+dir)
	p.Start(t)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority.Pool, ServerName: "pop.example.com", MinVersion: tls.VersionTLS12}}}
	defer client.CloseIdleConnections()
	answer, err := client.Get("https://" + p.API + "/api/v1/status")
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
