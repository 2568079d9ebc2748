//go:build slow

package webapps

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestRoutesCoverThePathsOfPHP: each path runs its script and is cached, until a route closes the page.
func TestRoutesCoverThePathsOfPHP(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("php-cli"))
	s, dir, addr := startSite(t, 1), t.TempDir(), harness.FreeAddress(t)
	if err := os.Mkdir(filepath.Join(dir, "db"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"index.php", "db/index.php", "job.php"} {
		harness.Overwrite(t, filepath.Join(dir, name), []byte(`<?php header("`+assetMark+`"); header("Content-Length: 3"); echo "ran";`))
	}
	startApp(t, addr, "php", "-S", addr, "-t", dir)
	s.serve("php", addr, "--cache")
	const home = "https://php.example.com"
	for place, path := range map[string]string{"/staff": "/index.php/staff/7", "/db/index.php": "/db/", "=/job.php": "/job.php/now"} {
		s.waitForHit(home+path, false)
		s.run("route", "set", "php", place, "--allow", "192.0.2.0/24")
		if got := s.curl("--write-out", "%{http_code}", home+path); !strings.HasSuffix(got, "403") {
			t.Errorf("%s passes the route %s: %s", path, place, got)
		}
	}
	s.run("route", "set", "php", "/staff/jobs", "--allow", "off")
	s.waitForHit(home+"/index.php/staff/jobs", false)
}
