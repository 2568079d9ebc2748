package sites

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startRoutedSite starts a POP with the site web, whose path /api leads to the app api and whose /admin is refused.
func startRoutedSite(t *testing.T, env ...string) (*harness.POP, harness.Visitor) {
	p, addr := harness.NewPOP(t, append(env, "EDGEPROXY_HTTP_ADDR=off")...), harness.FreeAddress(t)
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--website", "--cert", "self-signed", "--listen", addr)
	p.MustRun(t, "route", "set", "web", "/api", "--to", "api", "--strip", "--request-header", "X-Key: SECRET")
	p.MustRun(t, "route", "set", "web", "/admin", "--status", "404")
	for _, app := range []string{"web", "api"} {
		p.MustRun(t, "backend", "add", app+"-1", "--app", app, "--region", "eu", "--addr", harness.StartWebApp(t, app+"-1", nil))
	}
	return p, harness.NewVisitor(t, addr, true)
}

func TestRoutesOfARunningPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, https := startRoutedSite(t)
	https.Expect(t, "https://localhost/api/x", "", "200", "api-1")
	harness.ExpectWords(t, p.MustRun(t, "probe"), "web: */api", "api-1", "web-1")
	waitForHistory(t, p)
	harness.ExpectWords(t, p.MustRun(t, "history"), "routes of web: + /admin status=404")

	site, err := harness.GetJSON[api.Service](p, "services/web")
	if err != nil {
		t.Fatal(err)
	}
	reader := strings.TrimSpace(p.MustRun(t, "token", "add", "viewer"))
	_, port, _ := net.SplitHostPort(site.Listen[0])
	for _, request := range []string{"services", "services/web", "watch", "explain?client=192.0.2.1&url=https://localhost:" + port + "/api"} {
		if text := readUntil(t, "http://"+p.API+"/api/v1/"+request, reader, "X-Key"); !strings.Contains(text, "X-Key") || strings.Contains(text, "SECRET") {
			t.Errorf("the role read gets from %s: %s", request, text)
		}
	}

	p.MustRun(t, "route", "set", "web", "/v2", "--to", "api")
	p.MustRun(t, "client", "deny", "192.0.2.1", "--app", "api", "--wait", "60s")
	for client, want := range map[string]string{"192.0.2.1": "two ways", "192.0.2.2": "goes to web-1"} {
		harness.ExpectWords(t, p.MustRun(t, "explain", client, "--url", "https://localhost:"+port+"/V2"), want)
	}

	before := p.MustRun(t, "export")
	p.MustRun(t, "route", "remove", "web", "/admin")
	https.Expect(t, "https://localhost/admin", "", "200", "web-1")
	waitForHistory(t, p)
	p.MustRun(t, "undo", strings.Fields(p.MustRun(t, "history", "--limit", "1"))[0], "--yes")
	p.WaitFor(t, func() error { return https.Check("https://localhost/admin", "", "404") })
	if after := p.MustRun(t, "export"); after != before {
		t.Errorf("after the undo:\n%s\nbefore:\n%s", after, before)
	}

	p.MustRun(t, "backend", "disable", "api-1")
	harness.ExpectWords(t, fmt.Sprint(p.Status(t).Warnings), "api")
	p.MustRun(t, "service", "set", "web", "--maintenance")
	https.Expect(t, "https://localhost/", "", "503", "maintenance")
	harness.ExpectWords(t, p.MustRun(t, "status"), "web is in maintenance")
	harness.ExpectWords(t, p.MustRun(t, "probe"), "503 from the POP")
	if warnings := p.Status(t).Warnings; len(warnings) > 0 {
		t.Errorf("warnings during maintenance: %v", warnings)
	}
	p.MustRun(t, "service", "add", "shop", "--http", "--mode", "tcp", "--listen", harness.FreeAddress(t))
	p.MustRun(t, "route", "set", "shop", "/", "--to", "api", "--max-body", "1MB")
	harness.ExpectWords(t, fmt.Sprint(p.Status(t).Warnings), "clients of the route / of shop")
}

// readUntil returns the beginning of an answer that may not end, up to the piece that has a word.
func readUntil(t *testing.T, url, token, word string) string {
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	req.Header.Set("Authorization", "Bearer "+token)
	res, err := (&http.Client{Timeout: harness.WaitTimeout}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var text strings.Builder
	for err == nil && !strings.Contains(text.String(), word) {
		_, err = io.CopyN(&text, res.Body, 1)
	}
	_, _ = io.CopyN(&text, res.Body, int64(len(": SECRET")))
	return text.String()
}

func TestNoListenerRelaysBytesPastRoutes(t *testing.T) {
	needs.Declare(t, needs.Time)
	for _, app := range []string{"*", "api"} {
		p, https := startRoutedSite(t, "EDGEPROXY_APP="+app)
		side := harness.FreeAddress(t)
		p.MustRun(t, "service", "add", "side", "--listen", side, "--to", "web")
		https.Expect(t, "https://localhost/", "", "200", "web-1")
		for _, addr := range []string{p.Listen, side} {
			if err := harness.NewVisitor(t, addr, false).Check("http://localhost/admin", "", "-1"); err == nil {
				t.Errorf("with --app %s, %s reaches a backend", app, addr)
			}
		}
	}
}

func TestExplainSays503ForATargetWithAnInvalidRestriction(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, https := startRoutedSite(t)
	site, err := harness.GetJSON[api.Service](p, "services/web")
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(site.Listen[0])
	explain := "explain 192.0.2.1 --url https://localhost:" + port
	harness.ExpectOutput(t, p, explain+"/api/x", "goes to api-1")

	p.SQL(t, "INSERT INTO options VALUES ('services/api/restrict_routes', '/x allow=nowhere')")
	p.WaitFor(t, func() error { return https.Check("https://localhost/api/x", "", "503") })
	harness.ExpectOutput(t, p, explain+"/api/x", "503, because app api is closed")
	harness.ExpectOutput(t, p, explain+"/", "goes to web-1")
}

func TestDefaultListenerDoesNotWalkAroundAHost(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, _ := startRoutedSite(t, "EDGEPROXY_APP=web")
	plain := harness.NewVisitor(t, p.Listen, false)
	plain.Expect(t, "http://other/admin", "", "404")
	p.MustRun(t, "route", "set", "web", "localhost/own", "--status", "404")
	p.WaitFor(t, func() error {
		if harness.NewVisitor(t, p.Listen, false).Check("http://other/own", "", "200") == nil {
			return errors.New("another host reaches the restricted path")
		}
		return nil
	})
}

// TestRoutesThatAPeerWrites: routes of a newer or faulty POP close the site. It stays closed
// after a crash, and valid routes survive one too.
func TestRoutesThatAPeerWrites(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_APP=web")
	m.Start(t)
	p, peer := m.POPs[0], m.POPs[1]
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp")
	p.MustRun(t, "route", "set", "web", "/admin", "--status", "404")
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", harness.StartWebApp(t, "web-1", nil))
	ask := func(path string, words ...string) error {
		return harness.NewVisitor(t, p.Listen, false).Check("http://localhost"+path, "", words...)
	}
	isClosed := func() error {
		if ask("/", "web-1") == nil || ask("/admin", "web-1") == nil {
			return errors.New("the site is served")
		}
		return nil
	}
	write := func(value string) {
		peer.SQL(t, "UPDATE options SET value = "+value+" WHERE id = 'services/web/restrict_routes'")
	}
	waitForPage(t, peer, "/", "web-1", "pop="+peer.Node)
	for _, value := range []string{
		"'/admin status=404' || char(10) || '/x of_a_later_release=1'", "'/admin allow=nowhere'", "x'2f61646d696eff00'", "404",
		"printf('/admin status=404%.25000c', ' ')",
	} {
		write(value)
		p.WaitFor(t, isClosed)
		harness.ExpectWords(t, fmt.Sprint(p.Status(t).Problems), "restrict_routes")
		p.Kill(t)
		p.Start(t)
		if err := isClosed(); err != nil {
			t.Errorf("with %s after a crash: %v", value, err)
		}
		write("'/admin status=404'")
		p.WaitFor(t, func() error { return errors.Join(ask("/", "web-1"), ask("/admin", "404")) })
	}
	peer.Kill(t)
	p.MustRun(t, "route", "set", "web", "/last", "--status", "410")
	p.Kill(t)
	p.Start(t)
	if err := errors.Join(ask("/last", "410"), ask("/admin", "404"), ask("/", "web-1")); err != nil {
		t.Errorf("after a crash: %v", err)
	}
}
