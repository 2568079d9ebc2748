//go:build slow

package webapps

import (
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/crypto/bcrypt"
)

// serveHandler publishes a handler as the web site APP.example.com.
func (s *site) serveHandler(app string, handler http.HandlerFunc) {
	ln := harness.Listen(s.t)
	s.t.Cleanup(func() { ln.Close() })
	go http.Serve(ln, handler)
	s.serve(app, ln.Addr().String())
}

// addUser gives a path of an app a user, whose password is "of NAME".
func (s *site) addUser(app, path, name string, flags ...string) {
	hash, err := bcrypt.GenerateFromPassword([]byte("of "+name), bcrypt.MinCost)
	if err != nil {
		s.t.Fatal(err)
	}
	s.run(append([]string{"route", "set", app, path, "--user", name + ":" + string(hash)}, flags...)...)
}

// TestChromiumAsksOnceForEachPassword: it keeps a password for each realm. It can also call an API with a password
// at another origin.
func TestChromiumAsksOnceForEachPassword(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("chromium"))
	s := startSite(t, 1)
	for _, app := range []string{"www", "api"} {
		s.serveHandler(app, func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, r.URL.Path, ":", r.Header.Get("X-User"), r.Header.Get("Authorization"))
		})
		s.addUser(app, "/", "team", "--request-header", "X-User: {user}")
	}
	s.addUser("www", "/admin", "boss")
	s.run("route", "set", "www", "/open", "--user", "off")
	s.run("route", "set", "api", "/", "--response-header", "Access-Control-Allow-Origin: https://www.example.com",
		"--response-header", "Access-Control-Allow-Headers: authorization")
	b, asked := s.browse("about:blank"), []string{}
	b.AnswerLogins(func(url string) (name, password string) {
		name = map[bool]string{true: "boss", false: "team"}[strings.Contains(url, "/admin")]
		asked = append(asked, name)
		return name, "of " + name
	})
	for _, page := range []string{"/news/a:team", "/admin:boss", "/:team", "/admin/users:boss", "/news/:team", "/admin/:boss", "/open:"} {
		path, _, _ := strings.Cut(page, ":")
		b.Open("https://www.example.com" + path)
		b.WaitFor("document.body.innerText", page)
	}
	b.WaitFor(`fetch("https://api.example.com/a", {headers: {Authorization: "Basic " + btoa("team:of team")}}).then(r => r.text())`, "/a:team")
	if !slices.Equal(asked, []string{"team", "boss"}) {
		t.Errorf("Chromium has asked for %v", asked)
	}
	if list := s.MustRun(t, "requests", "--path", "/admin/users", "--json"); !strings.Contains(list, `"user": "boss"`) {
		t.Errorf("the requests name no user: %s", list)
	}
}

// TestCacheInFrontSharesNoClosedPath: nginx keeps what is marked as public, also for a login (RFC 9111, 3.5).
func TestCacheInFrontSharesNoClosedPath(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("nginx-light"))
	s := startSite(t, 1)
	s.serveHandler("www", func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), r.URL.Query())
	})
	const office, stranger = "127.99.1.1", "127.99.2.1"
	s.addUser("www", "/team", "team")
	s.addUser("www", "/staging", "team", "--except", office)
	s.run("route", "set", "www", "/office", "--allow", office)
	cdn, dir := harness.FreeAddress(t), t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	harness.Overwrite(t, config, fmt.Appendf(nil, `daemon off; master_process off; pid %s/pid; events {}
http { access_log off; proxy_cache_path %[1]s/cache keys_zone=z:1m use_temp_path=off; server { listen %s; location / {
	proxy_pass https://%s; proxy_ssl_server_name on; proxy_ssl_name www.example.com; proxy_set_header Host www.example.com;
	proxy_bind $remote_addr; proxy_cache z; proxy_cache_valid 200 1h; add_header X-Cache $upstream_cache_status always; } } }`, dir, cdn, s.ip))
	startApp(t, cdn, "nginx", "-e", "stderr", "-c", config)
	ask := func(from, url string) string {
		return mustRun(t, exec.CommandContext(t.Context(), "curl", "-q", "-sS", "--noproxy", "*", "--interface", from, "-o", "/dev/null",
			"-w", "%{http_code} %header{x-cache}", "http://"+url))
	}
	for path, want := range map[string]string{"/team": "401 MISS", "/staging": "401 MISS", "/office": "403 MISS", "/open": "200 HIT"} {
		for _, mark := range []string{"", "?Cache-Control=public,max-age=3600", "?Cache-Control=s-maxage=3600", "?X-Accel-Expires=3600"} {
			url := cdn + path + mark
			if first, second := ask(office, "team:of%20team@"+url), ask(stranger, url); first != "200 MISS" || second != want {
				t.Errorf("%s: a member gets %s, and then a stranger %s, want %s", url, first, second, want)
			}
		}
	}
}
