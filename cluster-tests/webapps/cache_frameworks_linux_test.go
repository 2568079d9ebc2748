//go:build slow

package webapps

import (
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// The marks that docs/guides/fast.md advises.
const (
	assetMark = "Cache-Control: public, max-age=3600"
	pageMark  = "Cache-Control: max-age=0, s-maxage=3600"
)

// waitForHit sends visitors to a URL until one gets a hit. With hasCookie, each has a cookie of its own.
func (s *site) waitForHit(url string, hasCookie bool) {
	s.t.Helper()
	var status string
	for visitor := range 8 {
		args := []string{"--fail", "--output", os.DevNull, "--write-out", "%header{cache-status}", url}
		if hasCookie {
			args = append(args, "--cookie", fmt.Sprint("visitor=", visitor))
		}
		if status = s.curl(args...); strings.Contains(status, "; hit") {
			return
		}
	}
	s.t.Errorf("%s has no hit: %s", url, status)
}

// TestCacheBeforeExpressAndFlask: both add "public" to a file that they send after checking a login.
func TestCacheBeforeExpressAndFlask(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("node-express", "nodejs", "python3-flask"))
	s, dir := startSite(t, 1), t.TempDir()
	users, released := []string{"u1", "u2", "u3"}, time.Now()
	for _, name := range append(users, "shared", "app.css") {
		harness.Overwrite(t, filepath.Join(dir, name), []byte(name))
		if err := os.Chtimes(filepath.Join(dir, name), released, released); err != nil { // so Express gives all users one ETag
			t.Fatal(err)
		}
	}
	for app, command := range map[string][]string{
		"express": {"env", "NODE_PATH=/usr/share/nodejs", "node", "testdata/downloads.js"},
		"flask":   {python, "testdata/downloads.py"},
	} {
		addr, home := harness.FreeAddress(t), "https://"+app+".example.com/"
		startApp(t, addr, append(command, addr, dir)...)
		s.serve(app, addr, "--cache")
		s.run("route", "set", app, "/static", "--response-header", assetMark)
		for i, login := range []string{"Cookie: sid=", "Authorization: Bearer ", "Authorization: Basic ", "X-Api-Key: ", "X-Customer: "} {
			for file, want := range map[string]string{"own": "u1 u2 u3 log in", "shared": "shared shared shared log in"} {
				url, got := fmt.Sprint(home, strings.Split(login, ":")[0], "/", file, "?", i), ""
				for _, user := range users {
					got += s.curl("-H", login+user, url) + " "
				}
				if got += s.curl(url); got != want {
					t.Errorf("at %s, three users and a guest get %q", url, got)
				}
			}
		}
		s.waitForHit(home+"static/app.css", true)
	}
}

func TestCacheBeforeDjango(t *testing.T) {
	needs.Declare(t, needs.Root, needsDjango)
	s := startSite(t, 1)
	s.serve("shop", startDjango(t, "75"), "--cache")
	s.waitForHit("https://shop.example.com/news", true)
}

// TestCacheBeforeWordPress: guests get the kept page, and an editor gets the one with the toolbar.
func TestCacheBeforeWordPress(t *testing.T) {
	needs.Declare(t, needs.Root, needsWordPress)
	const home = "https://blog.example.com/"
	s, cookies := startSite(t, 1), filepath.Join(t.TempDir(), "cookies")
	// PHP's own server ends a page by closing the connection. This one sends chunks, as Apache and nginx do.
	server := httptest.NewServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: startWordPress(t)}))
	defer server.Close()
	s.serve("blog", server.Listener.Addr().String(), "--cache")
	s.run("route", "set", "blog", "/wp-includes", "--response-header", assetMark, "--response-header", "Vary: off")
	s.run("route", "set", "blog", "/", "--response-header", pageMark, "--response-header", "Vary: Cookie")
	s.waitForHit(home+"wp-includes/css/dashicons.css", true)
	s.curl("--cookie-jar", cookies, "--data", "log=editor&pwd=only+for+this+test", home+"wp-login.php")
	for range 2 {
		if !strings.Contains(s.curl("--cookie", cookies, home), `id="wpadminbar"`) || strings.Contains(s.curl(home), `id="wpadminbar"`) {
			t.Error("the editor lacks the toolbar, or a guest has it")
		}
		s.waitForHit(home, false)
	}
}
