package webapps

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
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
	s, apps := newSite(t), map[string]string{}
	for _, app := range []string{"front", "space", "admin", "live", "api", "store"} {
		ln := harness.Listen(t)
		go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, app, " ", r.RequestURI) }))
		apps[app] = ln.Addr().String()
		s.addBackend(app, app, apps[app])
	}
	client, compared := s.client(), 0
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
		nginx := startNginx(t, locations)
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
	s, ln := startSite(t, 1), harness.Listen(t)
	go http.Serve(ln, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.serve("shop", ln.Addr().String())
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

// p99BesideLogins measures the site shop for 2 s, while the site staging refuses 1,000 requests a second.
func p99BesideLogins(s *site, guess bool) time.Duration {
	var logins sync.WaitGroup
	defer logins.Wait()
	visitor, guesser := s.client(), s.client()
	var times []time.Duration
	for began, sent := time.Now(), 0; time.Since(began) < 2*time.Second; {
		for ; sent < int(time.Since(began).Milliseconds()); sent++ {
			url := "https://" + map[bool]string{true: "team:" + rand.Text() + "@"}[guess] + "staging.example.com/"
			logins.Go(func() {
				if answer, err := guesser.Get(url); err != nil {
					s.t.Error(err)
				} else if answer.Body.Close(); answer.StatusCode != http.StatusUnauthorized && answer.StatusCode != http.StatusTooManyRequests {
					s.t.Errorf("a wrong login gets %s", answer.Status)
				}
			})
		}
		asked := time.Now()
		if _, err := fetch(visitor, "GET", "https://shop.example.com/", ""); err != nil {
			s.t.Fatal(err)
		}
		times = append(times, time.Since(asked))
	}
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
