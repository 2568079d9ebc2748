//go:build slow

package webapps

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/crypto/bcrypt"
	"golang.org/x/sync/errgroup"
)

// serveCached starts an app, and gives it a site with a cache at the default listener of each POP.
func serveCached(t *testing.T, app http.HandlerFunc, pops ...*harness.POP) *http.Server {
	ln, server := harness.Listen(t), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/ready" {
			app(w, r)
		}
	})}
	go server.Serve(ln)
	t.Cleanup(func() { server.Close() })
	pops[0].MustRun(t, "service", "add", "web", "--website", "--mode", "tcp", "--cache", "--early-hints")
	pops[0].MustRun(t, "backend", "add", "web-1", "--app", "web", "--region", "sa", "--addr", ln.Addr().String(), "--wait", "30s")
	for _, p := range pops {
		p.WaitFor(t, func() error { return fetchPage(p, "/ready").check("", "edgeproxy") })
	}
	return server
}

func startCachingPOP(t *testing.T, env ...string) *harness.POP {
	p := harness.NewPOP(t, append(env, "EDGEPROXY_APP=web", "EDGEPROXY_LOG_LEVEL=info")...)
	p.Start(t)
	return p
}

type fetchedPage struct {
	status            int
	text, cacheStatus string
	err               error
}

var pageClient = &http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 200}}

func fetchPage(p *harness.POP, path string, change ...func(*http.Request)) fetchedPage {
	req, _ := http.NewRequest(http.MethodGet, "http://"+p.Listen+path, nil)
	for _, f := range change {
		f(req)
	}
	res, err := pageClient.Do(req)
	if err != nil {
		return fetchedPage{err: err}
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return fetchedPage{res.StatusCode, string(text), res.Header.Get("Cache-Status"), err}
}

func (p fetchedPage) check(text, cacheStatus string) error {
	if p.err != nil || p.status != http.StatusOK || p.text != text || !strings.Contains(p.cacheStatus, cacheStatus) {
		return fmt.Errorf("got %d %.80q (%s, %v), want %.80q (%s)", p.status, p.text, p.cacheStatus, p.err, text, cacheStatus)
	}
	return nil
}

// atOnce runs n functions at the same time.
func atOnce(t *testing.T, n int, do func(i int) error) {
	t.Helper()
	var all errgroup.Group
	for i := range n {
		all.Go(func() error { return do(i) })
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
}

func TestCacheAsksOnceForACrowd(t *testing.T) {
	needs.Declare(t, needs.Quiet) // a request waits for another one for only 5 s
	const crowd = 200
	p := startCachingPOP(t)
	var cold, private atomic.Int64
	allArrived := map[string]chan struct{}{"first": make(chan struct{}), "later": make(chan struct{})}
	serveCached(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cold" {
			cold.Add(1)
			_ = harness.WaitFor(3*time.Second, func() error { // until the crowd has connected
				if open := p.Descriptors(t); open < crowd {
					return fmt.Errorf("%d descriptors", open)
				}
				return nil
			})
			w.Header().Set("Cache-Control", "s-maxage=60")
			return
		}
		// After the first answer, none ends before all of its crowd are at the app.
		switch n, round := private.Add(1), r.UserAgent(); {
		case n == 1:
		case n%crowd == 0:
			close(allArrived[round])
		default:
			select {
			case <-allArrived[round]:
			case <-time.After(4 * time.Second): // less than the wait for another request
				w.WriteHeader(http.StatusGatewayTimeout)
			}
		}
		w.Header().Set("Cache-Control", "private")
	}, p)
	atOnce(t, crowd, func(int) error { return fetchPage(p, "/cold").check("", "") })
	if cold.Load() != 1 {
		t.Errorf("%d clients of a cold URL cause %d requests", crowd, cold.Load())
	}
	for _, round := range []string{"first", "later"} {
		atOnce(t, crowd, func(int) error {
			return fetchPage(p, "/private", func(r *http.Request) { r.Header.Set("User-Agent", round) }).check("", "has private")
		})
	}
}

func TestCachePurgeLeavesNoOldPage(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	const longestTrip = 200 * time.Millisecond
	m, lines := harness.PlanMesh(t, 3), harness.NewLoopback(t, 1, false)
	for _, p := range m.POPs {
		lines.Place(p)
		p.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
		p.SetEnv("EDGEPROXY_APP", "web")
	}
	m.Start(t)
	purger, far := m.POPs[0], m.POPs[2]
	var version atomic.Int64
	began, finish := make(chan struct{}), make(chan struct{})
	serveCached(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "s-maxage=3600")
		if fmt.Fprint(w, version.Load()); r.UserAgent() == "slow" {
			w.(http.Flusher).Flush()
			close(began)
			<-finish
		}
	}, m.POPs...)
	lines.SetRoundTrip(0, 1, longestTrip/2)
	lines.SetRoundTrip(1, 2, longestTrip*3/4)
	lines.SetRoundTrip(0, 2, longestTrip)
	expectAll := func(page string, version int64, cacheStatus string) {
		t.Helper()
		atOnce(t, 3, func(i int) error { return fetchPage(m.POPs[i], page).check(fmt.Sprint(version), cacheStatus) })
	}
	// POPs repeat a purge later, which spoils all running fills. So each purge has its own page, which is cached first.
	pages := strings.Fields("/0 /1 /2 /3 /4 /5 /6 /7 /8")
	for _, page := range append(pages, "/last") {
		expectAll(page, 0, "miss")
	}

	page := "/slow"
	var slow sync.WaitGroup
	slow.Go(func() { fetchPage(far, page, func(r *http.Request) { r.Header.Set("User-Agent", "slow") }) })
	<-began
	version.Add(1)
	purger.MustRun(t, "cache", "purge", "web", "--prefix", page, "--wait", harness.TimeLimit(t, 9*time.Second).String()) // it is repeated after 10 s
	close(finish)
	slow.Wait()
	expectAll(page, version.Load(), "miss")

	var times []time.Duration
	for _, page := range pages {
		expectAll(page, 0, "hit")
		version.Add(1)
		start := time.Now()
		answer := purger.MustRequest(t, "POST", "/api/v1/cache/purge", `{"app":"web","prefixes":["`+page+`"],"wait_ms":30000}`)
		if times = append(times, time.Since(start)); answer.Code != http.StatusOK || strings.Contains(answer.Body, "pending") {
			t.Fatalf("the purge gets %+v", answer)
		}
		expectAll(page, version.Load(), "miss")
	}
	if t.Log("purges take", harness.Quantiles(times)); harness.Median(times) > harness.TimeLimit(t, longestTrip+100*time.Millisecond) {
		t.Errorf("a purge takes %s with a round trip of %s", harness.Median(times), longestTrip)
	}

	cutOff := func(cut bool) {
		for i := range 2 {
			_ = lines.Change(i, 2, func(l *harness.Link) { l.Cut = cut }) // never fails on loopback
			_ = lines.Change(2, i, func(l *harness.Link) { l.Cut = cut })
		}
	}
	page = "/last"
	cutOff(true)
	version.Add(1)
	for range 2 { // the second row replaces the first
		if code, out, errs := purger.Run(t, "cache", "purge", "web", "--wait", "6s"); code != 1 || !strings.Contains(out, "2 of 3") || !strings.Contains(errs, far.Node) {
			t.Errorf("the purge exits with %d, and says %q and %q", code, out, errs)
		}
	}
	if err := fetchPage(far, page).check("0", "hit"); err != nil {
		t.Errorf("the POP that is cut off: %v", err)
	}
	cutOff(false)
	harness.Eventually(t, harness.ConvergeTimeout, func() error { return fetchPage(far, page).check(fmt.Sprint(version.Load()), "hit") })
	expectAll(page, version.Load(), "")
}

// markings are the headers of the pages in TestCacheKeepsVisitorsApart that name their visitor.
var markings = map[string]http.Header{
	"/unmarked.css": {},
	"/browser":      {"Cache-Control": {"max-age=60"}},
	"/private":      {"Cache-Control": {"private, s-maxage=60"}},
	"/express":      {"Cache-Control": {"public, max-age=0"}},
	"/login":        {"Cache-Control": {"public, max-age=60"}, "Set-Cookie": {"s=1"}},
	"/varies":       {"Cache-Control": {"public, max-age=1, stale-while-revalidate=9"}, "Vary": {"Cookie"}},
	"/marked/own":   {"Cache-Control": {"private"}},
	"/marked/plain": {},
}

func TestCacheKeepsVisitorsApart(t *testing.T) {
	needs.Declare(t, needs.CPU)
	const users = 100
	requests, public := harness.Rounds(20_000, 100_000), "public, max-age=1"
	if harness.RaceDetector { // the POP is ten times slower, and a page must last for as many requests
		public = "public, max-age=10"
	}
	p := startCachingPOP(t, "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8", "EDGEPROXY_CACHE_MB=1")
	serveCached(t, func(w http.ResponseWriter, r *http.Request) {
		h, personal := markings[r.URL.Path]
		if !personal {
			w.Header().Set("Cache-Control", public)
			fmt.Fprint(w, r.RequestURI)
			return
		}
		maps.Copy(w.Header(), h)
		if w.Header().Set("Etag", `"`+r.Header.Get("Cookie")+`"`); r.Header.Get("If-None-Match") == w.Header().Get("Etag") {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		fmt.Fprint(w, r.RequestURI, r.Header.Get("Cookie"))
	}, p)
	for team := range 2 {
		hash, _ := bcrypt.GenerateFromPassword(fmt.Append(nil, "secret", team), bcrypt.MinCost)
		p.MustRun(t, "route", "set", "web", fmt.Sprint("/team", team), "--user", "member:"+string(hash), "--force")
	}
	p.MustRun(t, "route", "set", "web", "/marked", "--response-header", "Cache-Control: public, max-age=60")
	p.MustRun(t, "route", "set", "web", "/office", "--allow", "192.0.2.0/28")
	p.MustRun(t, "client", "deny", "192.0.2.99", "--app", "web")
	p.WaitFor(t, func() error {
		if got := fetchPage(p, "/office"); got.status != http.StatusForbidden {
			return fmt.Errorf("/office gets %+v", got)
		}
		return nil
	})
	paths := append(harness.SortedKeys(markings), "/public", "/team0/a", "/team1/a", "/office/a")
	atOnce(t, users, func(user int) error {
		cookie, team := fmt.Sprint("user=", user), fmt.Sprint(user%3) // a third of them is in no team
		for range requests / users {
			path, query := paths[rand.IntN(len(paths))], fmt.Sprint("?", rand.IntN(3))
			got := fetchPage(p, path+query, func(r *http.Request) {
				r.Header.Set("Cookie", cookie)
				r.Header.Set("X-Forwarded-For", fmt.Sprint("192.0.2.", user))
				if team != "2" && strings.HasPrefix(path, "/team"+team) {
					r.SetBasicAuth("member", "secret"+team)
				}
			})
			status, text := http.StatusOK, path+query
			switch {
			case user == 99, path == "/office/a" && user >= 16:
				status = http.StatusForbidden
			case strings.HasPrefix(path, "/team") && path != "/team"+team+"/a":
				status = http.StatusUnauthorized
			case markings[path] != nil:
				text += cookie
			}
			if got.status == http.StatusTooManyRequests { // too many passwords wait for their first check
				continue
			}
			if got.status != status || (got.text == text) != (status == http.StatusOK) {
				return fmt.Errorf("user %d gets %+v for %s, want %d %q", user, got, path+query, status, text)
			}
		}
		return nil
	})
	if hits := p.Metric(t, "edgeproxy_http_cache_requests_total", `result="hit"`); int(hits) < requests/10 {
		t.Errorf("only %v requests were hits", hits)
	}
}

// flood asks for n different queries over a few connections, with many requests in each write.
func flood(t *testing.T, p *harness.POP, path string, n int) {
	const connections, batch = 8, 50
	atOnce(t, connections, func(c int) error {
		conn, err := net.Dial("tcp", p.Listen)
		if err != nil {
			return err
		}
		defer conn.Close()
		in := bufio.NewReader(conn)
		for sent := 0; sent < n/connections; sent += batch {
			var text []byte
			for i := range batch {
				text = fmt.Appendf(text, "GET %s?%d-%d HTTP/1.1\r\nHost: example.com\r\n\r\n", path, c, sent+i)
			}
			_ = conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
			_, _ = conn.Write(text) // if it fails, so does the read
			for range batch {
				res, err := http.ReadResponse(in, nil)
				if err != nil || res.StatusCode != http.StatusOK {
					return fmt.Errorf("after %d requests: %v, %v", sent, res, err)
				}
				_, _ = io.Copy(io.Discard, res.Body)
			}
		}
		return nil
	})
}

func TestCacheStaysInItsMemory(t *testing.T) {
	needs.Declare(t, needs.CPU)
	fillCache(t, 200_000) // five times its size
}

func TestCacheStaysInItsMemoryVariant(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.CPU)
	fillCache(t, 1_000_000)
}

func fillCache(t *testing.T, queries int) {
	if harness.RaceDetector {
		t.Skip("the race detector multiplies the POP's memory")
	}
	const cacheBytes = 64 << 20
	p, page := startCachingPOP(t, harness.LittleGarbage), strings.Repeat("a", 3000)
	serveCached(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", r.URL.Path[1:])
		fmt.Fprint(w, page[:rand.IntN(len(page))])
	}, p)
	flood(t, p, "/no-store", 10_000) // the POP's own need under this load
	before, most := p.ResidentMemory(t), 0
	for i := range 10 {
		flood(t, p, fmt.Sprint("/s-maxage=360", i), queries/10)
		most = max(most, p.ResidentMemory(t))
	}
	used := p.Metric(t, "edgeproxy_http_cache_bytes")
	if t.Logf("the POP has grown by %d MB", (most-before)>>20); most-before > cacheBytes*5/2 || used > cacheBytes || used < cacheBytes*0.9 {
		t.Errorf("the POP has grown from %d to %d MB, and its cache has %.0f bytes", before>>20, most>>20, used)
	}
}

func TestCacheServesWhileTheAppIsDown(t *testing.T) {
	needs.Declare(t, needs.Stopwatch, needs.Time)
	// Only the clients' outcomes can show the outage, and a client that waits for the app times out.
	p := startCachingPOP(t, harness.NoHealthChecks, "EDGEPROXY_BACKEND_WAIT_SECS=600")
	app := serveCached(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "public, max-age="+r.URL.Path[1:])
		fmt.Fprint(w, "page")
	}, p)
	p.WaitFor(t, func() error {
		fetchPage(p, "/3600")
		return fetchPage(p, "/1").check("page", "fwd=stale")
	})
	app.Close()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		start := time.Now()
		for _, path := range strings.Fields("/1 /3600 /3600 /3600 /3600") { // most clients get hits
			if err := fetchPage(p, path).check("page", ""); err != nil || time.Since(start) > harness.TimeLimit(t, 2*time.Second) {
				t.Fatalf("%s after %s: %v", path, time.Since(start), err)
			}
		}
		if warnings := fmt.Sprint(p.Status(t).Warnings); !strings.Contains(warnings, "requests failed") {
			return fmt.Errorf("status warns of %s", warnings)
		}
		return nil
	})
}
