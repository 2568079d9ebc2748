package fileserver_test

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/rs/zerolog"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tree makes files that contain their names, and links of the form "NAME -> TARGET". "@" in a target is the tree's top.
func tree(t *testing.T, entries ...string) (top string) {
	top, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	for _, e := range entries {
		name, target, isLink := strings.Cut(e, " -> ")
		path := filepath.Join(top, name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if isLink {
			must(t, os.Symlink(strings.Replace(target, "@", top, 1), path))
		} else {
			must(t, os.WriteFile(path, []byte(name), 0o644))
		}
	}
	return top
}

func request(d fileserver.Dir, method, path string, headers ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	d.ServeHTTP(w, r)
	return w
}

func site(top string, private ...string) fileserver.Dir {
	return fileserver.Dir{Path: top + "/srv/site", Access: fileserver.NewAccess([]string{top + "/srv"}).Except(private), Memory: fileserver.NewMemory()}
}

func TestWhatIsServed(t *testing.T) {
	top := tree(t, "srv/site -> @/srv/1", "srv/1/index.html", "srv/1/a b.CSS", "srv/1/docs/index.html", "srv/1/js/app.js", "srv/1/js/prism.php.js", "srv/1/data",
		"srv/1/.well-known/security.txt", "srv/1/.well-known/.key", "srv/1/.env", "srv/1/.git/config", "srv/1/x.php", "srv/1/Y.PHP",
		"srv/1/x.php.bak", "srv/1/x.php~",
		"srv/key", "srv/10/key", "outside", "srv/1/relative.js -> js/app.js", "srv/1/absolute.js -> @/srv/1/js/app.js", "srv/1/scripts -> js",
		"srv/1/up -> ..", "srv/1/key -> @/srv/key", "srv/1/next -> ../10/key", "srv/1/out -> @/outside", "srv/1/env.txt -> .env", "srv/1/git -> .git",
		"srv/1/x.txt -> x.php", "srv/1/loop -> loop", "srv/1/zero -> /dev/zero", "srv/1/leak/index.html -> @/outside", "srv/1/odd/index.html/x")
	must(t, syscall.Mkfifo(top+"/srv/1/pipe", 0o644))
	d := site(top)
	for path, want := range map[string]string{
		"/": "index.html text/html", "/index.html": "index.html text/html", "/docs/": "docs/index.html text/html", "/a%20b.CSS?v=1": "a b.CSS text/css",
		"/data": "data application/octet-stream", "/.well-known/security.txt": ".well-known/security.txt text/plain",
		"/js/prism.php.js": "js/prism.php.js text/javascript",
		"/relative.js":     "js/app.js text/javascript", "/absolute.js": "js/app.js text/javascript", "/scripts/app.js": "js/app.js text/javascript",
	} {
		w := request(d, "GET", path)
		if got := w.Body.String() + " " + w.Header().Get("Content-Type"); !strings.HasPrefix(got, "srv/1/"+want) ||
			w.Header().Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s: %d %q, want %q", path, w.Code, got, want)
		}
	}
	for _, path := range []string{"/none", "/js", "/js/", "/data/", "/.env", "/%2eenv", "/.git/config", "/.well-known/.key", "/x.php",
		"/x.php/", "/Y.PHP", "/x.php.bak", "/x.php~",
		"/../key", "/%2e%2e/key", "/js/../data", "/./data", "//data", "/js//app.js", "/js%2Fapp.js", "/" + top + "/outside", "/data%00",
		"/" + strings.Repeat("x", 5000),
		"/up/key", "/up", "/key", "/next", "/out", "/env.txt", "/git/config", "/x.txt", "/loop", "/zero", "/pipe", "/leak", "/leak/", "/odd/"} {
		if w := request(d, "GET", path); w.Code != http.StatusNotFound {
			t.Errorf("%.50s: %d %.50q, want 404", path, w.Code, w.Body)
		}
	}
	if w := request(d, "GET", "/docs?a=1"); w.Code != http.StatusMovedPermanently || w.Header().Get("Location") != "./docs/?a=1" {
		t.Errorf("a directory without a slash: %d to %q", w.Code, w.Header().Get("Location"))
	}
	var log bytes.Buffer
	d.Log = zerolog.New(&log)
	if request(d, "GET", "/out"); !strings.Contains(log.String(), "a link leads out") {
		t.Errorf("the log of a link out of the directory: %q", &log)
	}
	if w := request(d, "POST", "/data"); w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "GET, HEAD" {
		t.Errorf("POST: %d with %v", w.Code, w.Header())
	}
}

func TestRangesAndConditions(t *testing.T) {
	top := tree(t, "srv/site/a")
	d := site(top)
	tag := request(d, "HEAD", "/a").Header().Get("Etag")
	if w := request(d, "GET", "/a", "Range", "bytes=4-7", "If-Range", tag); w.Code != http.StatusPartialContent || w.Body.String() != "site" {
		t.Errorf("a range: %d %q", w.Code, w.Body)
	}
	must(t, os.WriteFile(top+"/srv/site/empty", nil, 0o644))
	for _, c := range []struct {
		path, ranges string
		status       int
	}{
		{"/a", "lines=1-2", 200}, {"/a", "bytes=-0", 200}, {"/a", "bytes=0-1, -00", 200}, {"/empty", "bytes=-9", 200},
		{"/a", "bytes=-10", 206}, {"/a", "bytes=0-0", 206}, {"/a", "bytes=999-", 416},
	} {
		if w := request(d, "GET", c.path, "Range", c.ranges); w.Code != c.status {
			t.Errorf("%+v: %d with %v", c, w.Code, w.Header())
		}
	}
	if w := request(d, "GET", "/a", "If-None-Match", tag); w.Code != http.StatusNotModified {
		t.Errorf("the same ETag: %d", w.Code)
	}
	for _, year := range []int{1970, 1980} {
		must(t, os.Chtimes(top+"/srv/site/a", time.Time{}, time.Date(year, 1, 1, 0, 0, 1, 0, time.UTC)))
		if w := request(d, "GET", "/a", "If-None-Match", tag); w.Code != http.StatusOK || w.Header()["Etag"] != nil || w.Header()["Last-Modified"] != nil {
			t.Errorf("a file of %d: %d with %v", year, w.Code, w.Header())
		}
	}
}

func TestSinglePageApp(t *testing.T) {
	d := site(tree(t, "srv/site/index.html", "srv/site/js/app.js", "srv/site/.env"))
	d.SPA = true
	for _, c := range []struct {
		path, accept, body, caching string
	}{
		{"/cart/7", "text/html,*/*", "srv/site/index.html", "no-cache"},
		{"/js", "text/html", "srv/site/index.html", "no-cache"},
		{"/js%2Fapp.js", "text/html", "srv/site/index.html", "no-cache"},
		{"/", "*/*", "srv/site/index.html", "no-cache"},
		{"/js/app.js", "text/html", "srv/site/js/app.js", ""},
		{"/js/old.js", "*/*", "404 Not Found\n", "no-store"},
		{"/.env", "text/html", "404 Not Found\n", "no-store"},
	} {
		if w := request(d, "GET", c.path, "Accept", c.accept); w.Body.String() != c.body || w.Header().Get("Cache-Control") != c.caching {
			t.Errorf("%+v: %q with %v", c, w.Body, w.Header())
		}
	}
}

func TestWhichDirectoriesMayBeServed(t *testing.T) {
	top := tree(t, "srv/site/a", "srv/pop/data/routing.db", "srv/pop/public/a", "srv/certs/shop/key.pem",
		"srv/certs/linked.pem -> @/srv/archive/1/key.pem", "srv/archive/1/key.pem",
		"etc/a", "srv2/a", "srv (deleted)/a", "srv/to-etc -> @/etc", "srv/to-data -> pop/data", "into -> srv/site", "srv/gone -> @/nowhere", "linked-root -> srv")
	access := fileserver.NewAccess([]string{top + "/linked-root/"}).Except([]string{top + "/srv/pop/data/routing.db", top + "/srv/certs", top + "/none"})
	const outside, private = "outside this POP's file_roots", "holds the POP's database"
	for dir, want := range map[string]string{
		"srv/site": "", "srv/pop/public": "", "into": "", "linked-root/site": "",
		"etc": outside, "srv2": outside, "srv (deleted)": outside, "srv/to-etc": "leads to " + top + "/etc, which is " + outside,
		"none": outside, "srv/gone": outside, "": outside,
		"srv": private, "srv/pop": private, "srv/pop/data": private, "srv/to-data": private, "srv/certs": private, "srv/certs/shop": private, "srv/archive": private,
		"srv/none": "does not exist", "srv/site/a": "not a directory",
	} {
		path := filepath.Join(top, dir)
		err := access.Check(path)
		_, forbidden := errors.AsType[*fileserver.ForbiddenError](err)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) || forbidden != (strings.Contains(want, outside) || want == private) {
			t.Errorf("%s: %v, want %q", dir, err, want)
		}
		if w := request(fileserver.Dir{Path: path, Access: access}, "GET", "/a"); (w.Code == http.StatusServiceUnavailable) != (want != "") {
			t.Errorf("%s: status %d", dir, w.Code)
		}
	}
}

func TestPrivateFileUnderAnotherName(t *testing.T) {
	top := tree(t, "srv/site/a", "data/routing.db.key")
	must(t, os.Link(top+"/data/routing.db.key", top+"/srv/site/key"))
	if w := request(site(top, top+"/data/routing.db.key"), "GET", "/key"); w.Code != http.StatusNotFound {
		t.Errorf("a hard link to a key: %d %q", w.Code, w.Body)
	}
}

func TestRootCannotBeMoved(t *testing.T) {
	top := tree(t, "srv -> 1", "1/site/a", "2/site/a", "next -> 2")
	d := site(top)
	must(t, os.Rename(top+"/next", top+"/srv"))
	if w := request(d, "GET", "/a"); w.Code != http.StatusServiceUnavailable {
		t.Errorf("after the root's link has moved: %d %q", w.Code, w.Body)
	}
	if os.Lchown(top+"/srv", 54321, -1) == nil && site(top).Access.Check(d.Path) == nil { // needs root
		t.Error("a root follows the link of another user")
	}
}

func TestLinksThatMoveDuringRequests(t *testing.T) {
	top := tree(t, "srv/1/a", "srv/1/real/a", "srv/site -> 1", "srv/1/sub -> real", "secret/a", "secret/sub/a")
	var mover sync.WaitGroup
	done := make(chan struct{})
	mover.Go(func() {
		for i := 0; ; i++ {
			move := [][2]string{{"site", top + "/secret"}, {"site", "1"}, {"1/sub", top + "/secret"}, {"1/sub", "real"}}[i%4]
			if err := errors.Join(os.Symlink(move[1], top+"/next"), os.Rename(top+"/next", top+"/srv/"+move[0])); err != nil {
				t.Error(err)
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	defer mover.Wait()
	defer close(done)
	d, seen := site(top), map[int]int{}
	for i := 0; i < 3000 || len(seen) < 3; i++ {
		w := request(d, "GET", "/sub/a")
		if seen[w.Code]++; strings.Contains(w.Body.String(), "secret") {
			t.Fatalf("request %d got %q", i, w.Body)
		}
	}
}

// TestUnreadable runs as a user that owns no file.
func TestUnreadable(t *testing.T) {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		t.Skip("needs root on Linux")
	}
	top := tree(t, "srv/site/closed", "srv/site/out -> @/srv/own/a", "srv/own/a", "srv/team/1/a", "srv/current -> team/1")
	must(t, errors.Join(os.Chmod(filepath.Dir(top), 0o755), os.Chmod(top, 0o755), os.Chmod(top+"/srv/site/closed", 0o600), os.Chmod(top+"/srv/own", 0o700),
		os.Chown(top+"/srv/team", 0, 54321), os.Chmod(top+"/srv/team", 0o750)))
	must(t, syscall.Seteuid(54322))
	defer func() { must(t, syscall.Seteuid(0)) }()
	var log bytes.Buffer
	d := site(top)
	d.Log = zerolog.New(&log)
	if w := request(d, "GET", "/closed"); w.Code != http.StatusForbidden || !strings.Contains(log.String(), `/srv/site/closed","user":"`) {
		t.Errorf("an unreadable file: %d, and the log %s", w.Code, &log)
	}
	if w := request(d, "GET", "/out"); w.Code != http.StatusNotFound {
		t.Errorf("a link to an unreadable place outside: %d", w.Code)
	}
	for dir, want := range map[string]string{"/srv/own": "chmod o+rx " + top + "/srv/own", "/srv/current": "read " + top + "/srv/team: run",
		"/srv/team": "SupplementaryGroups=54321"} {
		if err := d.Access.Check(top + dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", dir, err, want)
		}
	}
}
