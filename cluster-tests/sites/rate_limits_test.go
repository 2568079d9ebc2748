package sites

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestRateLimitOfARoute(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, addr := harness.NewPOP(t, "EDGEPROXY_HTTP_ADDR=off"), harness.FreeAddress(t)
	p.Start(t)
	var logins atomic.Int32
	app := harness.StartWebApp(t, "web-1", func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			logins.Add(1)
		}
	})
	p.MustRun(t, "service", "add", "web", "--website", "--cert", "self-signed", "--listen", addr)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", app)
	p.MustRun(t, "route", "set", "web", "/login", "--rate-limit", "10/1h", "--methods", "POST")
	https := harness.NewVisitor(t, addr, true)
	https.Expect(t, "https://localhost/login", "", "200")
	var streams sync.WaitGroup
	for range 60 {
		streams.Go(func() {
			if err := https.Check("https://localhost/login", "guess", "HTTP/2.0"); err != nil {
				t.Error(err)
			}
		})
	}
	if streams.Wait(); logins.Load() != 10 || p.Metric(t, "edgeproxy_http_limited_total", `app="web"`) != 50 {
		t.Errorf("%d of 60 logins reach the app, want 10, and the others in the metric", logins.Load())
	}
	answer, err := (&http.Client{Transport: https.Transport}).Post("https://localhost/login.json", "text/plain", nil)
	if err != nil {
		t.Fatal(err)
	}
	if answer.Body.Close(); answer.StatusCode != http.StatusTooManyRequests || len(answer.Header.Get("Retry-After")) != len("3600") {
		t.Errorf("%s with Retry-After %q, want 429 and the last turn of the hour", answer.Status, answer.Header.Get("Retry-After"))
	}
	https.Expect(t, "https://localhost/login", "", "200")
	https.Expect(t, "https://localhost/other", "x", "200")
	harness.ExpectWords(t, p.MustRun(t, "client", "list", "--limited"), "127.", "web", "/login", "limited")
	if warnings := p.Status(t).Warnings; len(warnings) > 0 {
		t.Errorf("one limited client raises %v", warnings)
	}

	p.MustRun(t, "route", "set", "web", "/team", "--rate-limit", "1/1h", "--user", "a:$2a$04$"+strings.Repeat("a", 53))
	p.WaitFor(t, func() error { return https.Check("https://localhost/team", "", "401") })
	https.Expect(t, "https://localhost/team", "", "429")
}

func TestBanReachesEveryPOPAndIsLifted(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 3, "EDGEPROXY_APP=web")
	first := m.POPs[0]
	first.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	first.MustRun(t, "route", "set", "web", "/", "--status", "200")
	first.MustRun(t, "route", "set", "web", "/login", "--rate-limit", "2/1h", "--ban", "2h")
	first.MustRun(t, "client", "deny", "192.0.2.1")
	allList := func(command, words string) {
		t.Helper()
		for _, p := range m.POPs {
			waitForOutput(t, p, command, words)
		}
	}
	allList("client rules", "192.0.2.1")
	history := first.MustRun(t, "history", "--json")
	for _, status := range []string{"200", "200", "429", "429"} {
		harness.NewVisitor(t, first.Listen, false).Expect(t, "http://localhost/login", "", status)
	}
	allList("client list --limited", "banned")
	harness.ExpectWords(t, m.POPs[1].MustRun(t, "client", "unban", "127.0.0.0/8"), "is unbanned")
	allList("client list --limited --json", `"total": 0`)
	harness.NewVisitor(t, m.POPs[2].Listen, false).Expect(t, "http://localhost/login", "", "200")
	if now := first.MustRun(t, "history", "--json"); now != history {
		t.Errorf("the history has grown to %s", now)
	}
}

func TestLimitsForVisitorsSpareOwnPrograms(t *testing.T) {
	needs.Declare(t, needs.Time)
	harness.EachRelay(t, func(t *testing.T, relay string) {
		p, own := harness.NewPOP(t, relay, "EDGEPROXY_CLIENT_MAX_RATE=0.001"), harness.FreeAddress(t)
		p.Start(t)
		p.MustRun(t, "service", "add", "db", "--listen", own)
		p.MustRun(t, "backend", "add", "db-1", "--app", "db", "--region", "eu", "--addr", harness.StartWebApp(t, "db-1", nil))
		harness.WaitForListener(t, own)
		for range 5 {
			harness.NewVisitor(t, own, false).Expect(t, "http://localhost/", "", "200")
		}
	})
}
