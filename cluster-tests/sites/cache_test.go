package sites

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// startVersionedApp starts an app whose pages are public, have their path as a tag, and begin with its version.
func startVersionedApp(t *testing.T, version *atomic.Int64) string {
	return harness.StartWebApp(t, "web-1", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/" {
			w.Header().Set("Cache-Control", "s-maxage=3600")
			w.Header().Set("Cache-Tag", r.URL.Path[1:])
		}
		fmt.Fprintf(w, "version=%d ", version.Load())
	})
}

func TestPurgeReachesEveryPOP(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_APP=web")
	first, second := m.POPs[0], m.POPs[1]
	var version atomic.Int64
	first.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--cache")
	first.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startVersionedApp(t, &version), "--wait", "30s")
	token := strings.TrimSpace(first.MustRun(t, "token", "add", "cms", "--role", "purge", "--app", "web"))
	waitForHistory(t, first)
	history := first.MustRun(t, "history", "--json")
	expectVersions := func(want ...int) {
		t.Helper()
		for _, p := range m.POPs {
			v := harness.NewVisitor(t, p.Listen, false)
			for i, path := range []string{"/blog/1", "/post-7", "/shop"} {
				v.Expect(t, "http://localhost"+path, "", fmt.Sprintf("version=%d ", want[i]))
			}
		}
		version.Add(1)
	}
	for _, p := range m.POPs {
		waitForPage(t, p, "/", "pop="+p.Node)
	}
	expectVersions(0, 0, 0)
	harness.ExpectWords(t, second.MustRun(t, "cache", "purge", "web", "--prefix", "/blog", "--wait", "30s"), "purged at 2 of 2 POPs")
	expectVersions(1, 0, 0)

	purge := func(body string) harness.HTTPResponse {
		return first.MustRequest(t, "POST", "/api/v1/cache/purge", body, "Authorization: Bearer "+token)
	}
	harness.ExpectWords(t, purge(`{"app":"web","tags":["post-7"],"wait_ms":30000}`).Body, `"pops"`, "2")
	expectVersions(1, 2, 0)
	if a, b := purge(`{"app":"shop"}`), first.MustRequest(t, "GET", "/api/v1/status", "", "Authorization: Bearer "+token); a.Code != 403 || b.Code != 403 {
		t.Errorf("the token gets %d for another app, and %d for the status", a.Code, b.Code)
	}
	first.MustRun(t, "cache", "purge", "web", "--wait", "30s")
	expectVersions(3, 3, 3)
	harness.WaitForResult(t, "SELECT count(*) FROM purges", "1", m.POPs...)
	if now := first.MustRun(t, "history", "--json"); now != history {
		t.Errorf("the history has grown to %s", now)
	}

	first.WaitFor(t, func() error {
		traffic, err := harness.GetJSON[api.Traffic](first, "traffic")
		if web := traffic.Apps["web"]; err != nil || web.CacheHits != 8 || web.CacheSaved == 0 || web.Served < web.CacheHits+web.CacheMisses-1 {
			return fmt.Errorf("the traffic is %+v, %v", web, err)
		}
		return nil
	})
	if hits := second.Metric(t, "edgeproxy_http_cache_requests_total", `result="hit"`); hits != 4 {
		t.Errorf("the metric has %v hits", hits)
	}
}

func TestCacheFromTheCommandLine(t *testing.T) {
	needs.Declare(t, needs.Time)
	p, addr := harness.NewPOP(t), harness.FreeAddress(t)
	p.Start(t)
	p.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--listen", addr)
	p.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--addr", startVersionedApp(t, new(atomic.Int64)))
	for command, words := range map[string]string{
		"cache purge web":                  "web has no cache",
		"cache purge wbe":                  "wbe",
		"cache purge web --prefix blog":    `--prefix: "blog" is not the start of a path`,
		"cache purge web --prefix /blog/*": "leave the star out",
		"cache purge web --prefix /a,/b":   "one prefix each",
		"cache purge web --prefix=":        "is not the start of a path",
		"cache purge web --tag a,b":        "is not one tag",
		"cache purge web --wait 2m":        "up to 60s",
		"service set web --early-hints":    "needs --cache",
		"service add db --cache":           "needs --http",
	} {
		code, _, errs := p.Run(t, strings.Fields(command)...)
		if !strings.Contains(errs, words) || (code == 0) != (command == "cache purge web") {
			t.Errorf("%s exits with %d and says %q, want %q", command, code, errs, words)
		}
	}
	p.MustRun(t, "service", "set", "web", "--cache", "--early-hints")
	waitForOutput(t, p, "probe web", "not kept: Cache-Control has neither s-maxage")
	p.MustRun(t, "route", "set", "web", "/", "--response-header", "Cache-Control: public, max-age=60")
	waitForOutput(t, p, "probe web", "hit; the table shows a second request")
	p.MustRun(t, "backend", "set", "web-1", "--addr", harness.FreeAddress(t))
	if code, out, _ := p.Run(t, "probe", "web"); code == 0 || !strings.Contains(out, "the POP answers 50") {
		t.Errorf("a hit hides a dead app: probe exits with %d and prints %q", code, out)
	}
	if got := p.MustRequest(t, "POST", "/api/v1/cache/purge", `{"app":"web","tags":[]}`); got.Code != 400 {
		t.Errorf("a purge of no tags gets %d %s", got.Code, got.Body)
	}

	// Beyond 1,000 rows, one purge of the whole app replaces them.
	p.SQL(t, `WITH n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 999) INSERT INTO purges (id, app, tags) SELECT 'p' || i, 'web', 't' || i FROM n`)
	p.MustRun(t, "cache", "purge", "web", "--tag", "one-more")
	harness.WaitForResult(t, "SELECT count(*), max(tags) FROM purges", "1|", p)
}

// TestLastReleasePassesPurgesOn: a POP of the last release is the only one that has a purge when the POP with the cache
// comes back. The POP that has purged can be rolled back with its file.
func TestLastReleasePassesPurgesOn(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := planCuttableSite(t, 3)
	old, purger, edge := m.POPs[0], m.POPs[1], m.POPs[2]
	old.Program = harness.BuildLastRelease(t)
	m.Start(t)
	purger.MustRun(t, "service", "add", "web", "--http", "--mode", "tcp", "--cache")
	purger.MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "eu", "--pop", edge.Node, "--addr", startVersionedApp(t, &m.version))
	waitForPage(t, edge, "/page", "version=0 ", "pop="+edge.Node)
	harness.ExpectWords(t, purger.MustRun(t, "cache", "purge", "web", "--tag", "other", "--wait", "30s"), "purged at 3 of 3 POPs")

	waitForPage(t, edge, "/page", "version=0 ")
	m.cutOffFar(true)
	m.version.Store(1)
	purger.MustRun(t, "cache", "purge", "web", "--prefix", "/page")
	harness.WaitForResult(t, "SELECT count(*) FROM crdt_inbox", "0", purger) // until then its digest lacks the purge
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if a, b := old.Status(t).Records.Digest, purger.Status(t).Records.Digest; a != b {
			return fmt.Errorf("the old POP has the digest %s, the new one %s", a, b)
		}
		return nil
	})
	purger.Kill(t)
	waitForPage(t, edge, "/page", "version=0 ")
	m.cutOffFar(false)
	waitForPage(t, edge, "/page", "version=1 ")

	purger.Program = old.Program
	purger.Start(t)
	harness.WaitForMesh(t, m.POPs...)
	harness.CheckReplication(t, "back", m.POPs...)
	edge.MustRun(t, "cache", "purge", "web")
	purger.Stop(t)
	purger.Program = harness.Binary
	purger.Start(t)
	harness.WaitForResult(t, "SELECT count(*), max(prefixes) FROM purges", "1|", purger, edge)
}
