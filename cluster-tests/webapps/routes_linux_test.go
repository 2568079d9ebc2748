//go:build slow

package webapps

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/crypto/bcrypt"
)

// layouts are sites with several apps, shaped like those of a project tracker, a Matrix server and a shared editor.
// Each route is a path, an app, and whether it strips.
var layouts = map[string][][3]string{
	"tracker": {{"/spaces", "space"}, {"/god-mode", "admin"}, {"/live", "live"}, {"/api", "api"}, {"/auth", "api"}, {"/uploads", "store"}},
	"matrix":  {{"/_matrix", "api"}, {"/_synapse/client", "api"}, {"/_matrix/media", "store"}, {"/.well-known/matrix", "admin", "strip"}},
	"editor":  {{"/realtime", "live"}, {"/api", "api", "strip"}, {"/api/private", "admin"}, {"/public", "store"}, {"/uploads", "store", "strip"}},
}

// TestRoutesBesideNginx: each URL reaches the same app, with the same path, as through the same locations of nginx.
func TestRoutesBesideNginx(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nginx-light"))
	s, apps := startSite(t, 1), map[string]string{}
	for _, app := range []string{"front", "space", "admin", "live", "api", "store"} {
		ln := harness.Listen(t)
		t.Cleanup(func() { ln.Close() })
		go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, app, " ", r.RequestURI) }))
		apps[app] = ln.Addr().String()
		s.addBackend(app, app, apps[app])
	}
	compared := 0
	for name, layout := range layouts {
		s.publish(name, "--website")
		s.run("route", "set", name, "/", "--to", "front")
		locations, paths := "location / { proxy_pass http://"+apps["front"]+"; }\n", []string{"/"}
		for _, r := range layout {
			s.run("route", "set", name, r[0], "--to", r[1], fmt.Sprint("--strip=", r[2] != ""))
			to := "proxy_pass http://" + apps[r[1]] + strings.Replace(r[2], "strip", "/", 1) + ";"
			locations += fmt.Sprintf("location %s/ { %s }\nlocation = %[1]s { %s }\n", r[0], to, to)
			for _, rest := range []string{"", "/", "x", "-old/a", ".json", "?a=1", "/a", "/a/", "/a/b.png?c=%2F", "/v1/users/@a:b", "/a%20b", "/%C3%A9", "/api", "/uploads/x"} {
				paths = append(paths, r[0]+rest)
			}
		}
		nginx, client := startNginx(t, locations), s.clientOf(name)
		for _, path := range paths {
			want, wantErr := fetch(http.DefaultClient, "GET", "http://"+nginx+path, "")
			if got, err := fetch(client, "GET", "https://"+name+".example.com"+path, ""); got != want || err != nil || wantErr != nil {
				t.Errorf("%s%s: %q, %v; nginx: %q, %v", name, path, got, err, want, wantErr)
			}
			compared++
		}
	}
	if compared < 200 {
		t.Errorf("only %d URLs", compared)
	}
}

// TestWrongPasswordsSpareOtherSites: 1,000 wrong passwords a second do not double the p99 of another site. The same
// requests without a password are the baseline, because the test's own clients share the cores with the POP.
func TestWrongPasswordsSpareOtherSites(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Machine)
	s := startSite(t, 1, "EDGEPROXY_TRUSTED_FORWARDERS=127.0.0.0/8")
	s.serveHandler("shop", func(http.ResponseWriter, *http.Request) {})
	s.publish("staging", "--website")
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.DefaultCost)
	if err != nil {
		t.Fatal(err)
	}
	s.run("route", "set", "staging", "/", "--user", "team:"+string(hash))
	var without, with []time.Duration
	for range 5 { // in turns, so that other work on the machine delays both alike
		without, with = append(without, p99BesideLogins(s, false)), append(with, p99BesideLogins(s, true))
	}
	slices.Sort(without)
	slices.Sort(with)
	t.Logf("p99 beside requests without a password: %v; with wrong ones: %v", without, with)
	if with[2] > 2*without[2] {
		t.Errorf("the median p99 grows from %s to %s", without[2], with[2])
	}
}

// p99BesideLogins measures the site shop for 2 s, while 20 clients ask the site staging 50 times a second each.
// They share an address, whose guesses soon go unchecked. Four more clients change theirs, so checks never end.
func p99BesideLogins(s *site, guess bool) time.Duration {
	ctx, stop := context.WithTimeout(s.t.Context(), 2*time.Second)
	defer stop()
	visitor, guesser := s.clientOf("shop"), s.clientOf("staging")
	var logins sync.WaitGroup
	var refused atomic.Int64
	for i := range 20 + 4 {
		logins.Go(func() {
			for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
				r, _ := http.NewRequest("GET", "https://staging.example.com/", nil)
				if guess {
					r.SetBasicAuth("team", fmt.Sprint(rand.Int()))
				}
				if i >= 20 {
					r.Header.Set("X-Forwarded-For", fmt.Sprintf("2001:db8:%x:%x::1", rand.N(1<<16), rand.N(1<<16)))
				}
				answer, err := guesser.Do(r)
				if err == nil {
					err = answer.Body.Close()
				}
				if err != nil || answer.StatusCode != http.StatusUnauthorized && (answer.StatusCode != http.StatusTooManyRequests || i >= 20) {
					s.t.Errorf("a wrong login gets %v, %v", answer, err)
					return
				}
				refused.Add(1)
			}
		})
	}
	var times []time.Duration
	for ctx.Err() == nil {
		asked := time.Now()
		if _, err := fetch(visitor, "GET", "https://shop.example.com/", ""); err != nil {
			s.t.Error(err)
			stop()
		}
		times = append(times, time.Since(asked))
	}
	logins.Wait()
	s.t.Logf("%d refusals a second beside %d requests", refused.Load()/2, len(times))
	slices.Sort(times)
	return times[len(times)*99/100]
}

func startNginx(t *testing.T, locations string) (addr string) {
	addr, dir := harness.FreeAddress(t), t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	harness.Overwrite(t, config, fmt.Appendf(nil, "daemon off; master_process off; pid %s/pid; events {}\nhttp { access_log off; server { listen %s;\n%s} }", dir, addr, locations))
	startApp(t, addr, "nginx", "-e", "stderr", "-c", config)
	return addr
}
