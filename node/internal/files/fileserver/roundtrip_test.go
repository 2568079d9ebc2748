package fileserver_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

func roundTrip(d fileserver.Dir, path string, headers ...string) *http.Response {
	r := httptest.NewRequest("GET", path, nil)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	res, _ := d.RoundTrip(r)
	return res
}

func bodyOf(t *testing.T, res *http.Response) string {
	t.Helper()
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	must(t, err)
	return string(body)
}

type kept interface {
	Gzipped(func([]byte) []byte) []byte
}

// settle moves the clock of a bubble, which begins in 2000, beyond the times of all files.
func settle() { time.Sleep(100 * 365 * 24 * time.Hour) }

func TestNewSpellingsAreOnlyForPOPsThatGuardThem(t *testing.T) {
	d := site(tree(t, "srv/site/a.html", "srv/site/blog.html", "srv/site/blog/1.html", "srv/site/b", "srv/site/b.html", "srv/site/.c.html",
		"srv/site/node_modules/.pnpm/x/y", "srv/site/node_modules/.pnpm/.env", "srv/site/.pnpm/x", "srv/key", "srv/site/out.html -> ../key"))
	for _, c := range []struct {
		path, want string
		unguarded  int
	}{
		{"/a", "site/a.html", 404}, {"/blog", "site/blog.html", 404}, {"///blog//1", "blog/1.html", 404}, {"/b", "site/b|", 200},
		{"/node_modules/.pnpm/x/y", "x/y", 200}, {"/a/", "404", 404}, {"/blog%2F1", "404", 404},
		{"/.c", "dot", 404}, {"/node_modules/.pnpm/.env", "dot", 404}, {"/.pnpm/x", "dot", 404}, {"/out", "link", 404},
	} {
		w := request(d, "GET", c.path, httpmsg.FileGuarded, "1")
		if got := w.Body.String() + "|" + w.Header().Get(httpmsg.FileHidden); !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", c.path, got, c.want)
		}
		if w = request(d, "GET", c.path); w.Code != c.unguarded || w.Header()[httpmsg.FileHidden] != nil {
			t.Errorf("%s without a site: %d with %v", c.path, w.Code, w.Header())
		}
	}
}

// The endings are those of KNOWN_ASSET_TYPES in Vite 7, of internal/helpers/mime.go in esbuild, and those of bundles.
func TestOutputOfBuildToolsHasTypes(t *testing.T) {
	top := tree(t, "srv/site/a")
	for kind, endings := range map[string]string{
		"text/javascript": "js mjs umd.cjs", "text/": "css html htm txt vtt", "application/": "js.map json wasm xml webmanifest pdf eot",
		"image/": "apng bmp png jpg jpeg jfif pjpeg pjp gif svg ico webp avif cur jxl", "font/": "woff woff2 ttf otf",
		"audio/": "ogg mp3 wav flac aac opus m4a", "video/": "mp4 webm mov",
	} {
		for ending := range strings.FieldsSeq(endings) {
			must(t, os.WriteFile(top+"/srv/site/a."+ending, nil, 0o644))
			if got := request(site(top), "GET", "/a."+ending).Header().Get("Content-Type"); !strings.HasPrefix(got, kind) || strings.Contains(got, "octet") {
				t.Errorf("%s has the type %q", ending, got)
			}
		}
	}
}

func TestRoundTripAnswersAsThePort(t *testing.T) {
	d := site(tree(t, "srv/site/a", "srv/site/docs/index.html"))
	must(t, os.WriteFile(d.Path+"/empty", nil, 0o644))
	tag := request(d, "HEAD", "/a").Header().Get("Etag")
	synctest.Test(t, func(t *testing.T) {
		for range 2 { // from the disk, and from memory
			for _, c := range [][]string{{"/a"}, {"/empty"}, {"/none"}, {"/docs"}, {"/docs/"}, {"/a", "Range", "bytes=4-7"}, {"/a", "Range", "bytes=-3"},
				{"/a", "Range", "bytes=99-"}, {"/a", "Range", "bytes=4-", "If-Range", `"x"`}, {"/a", "If-None-Match", tag}, {"/a", "If-Match", `"x"`}} {
				res, w := roundTrip(d, c[0], c[1:]...), request(d, "GET", c[0], c[1:]...)
				if got, want := fmt.Sprint(res.StatusCode, res.ContentLength, bodyOf(t, res)), fmt.Sprint(w.Code, w.Body.Len(), w.Body.String()); got != want {
					t.Errorf("%v: %q, want %q", c, got, want)
				}
			}
			settle()
		}
	})
}

func TestFileThatShrinksIsNotComplete(t *testing.T) {
	d := site(tree(t, "srv/site/a"))
	synctest.Test(t, func(t *testing.T) { // the file is too young to be kept
		res := roundTrip(d, "/a")
		defer res.Body.Close()
		must(t, os.Truncate(d.Path+"/a", 2))
		if _, err := io.ReadAll(res.Body); err != io.ErrUnexpectedEOF {
			t.Errorf("reading ends with %v", err)
		}
	})
}

func TestKeptFileFollowsTheDisk(t *testing.T) {
	top := tree(t, "srv/site -> 1", "srv/1/a", "srv/1/b", "srv/2/a", "srv/next -> 2")
	d, date := site(top), time.Unix(1, 0)
	keepDate := func(name string) error { return os.Chtimes(top+"/srv/"+name, date, date) }
	must(t, errors.Join(keepDate("1/a"), keepDate("1/b"), keepDate("2/a")))
	synctest.Test(t, func(t *testing.T) {
		settle()
		expect := func(want string) {
			t.Helper()
			calls := 0
			for range 2 {
				res := roundTrip(d, "/a")
				gzipped := res.Body.(kept).Gzipped(func(plain []byte) []byte { calls++; return plain })
				if got := bodyOf(t, res); got != want || string(gzipped) != want || calls != 1 {
					t.Errorf("%q and %q after %d compressions, want %q", got, gzipped, calls, want)
				}
			}
		}
		expect("srv/1/a")
		touch := func() time.Time {
			must(t, os.WriteFile(top+"/clock", []byte("x"), 0o644))
			info, err := os.Stat(top + "/clock")
			must(t, err)
			return info.ModTime()
		}
		for before := touch(); touch().Equal(before); { // until the file system's clock has moved too
		}
		must(t, errors.Join(os.WriteFile(top+"/srv/1/a", []byte("changed"), 0o644), keepDate("1/a")))
		expect("changed")
		must(t, os.Rename(top+"/srv/1/b", top+"/srv/1/a"))
		expect("srv/1/b")
		must(t, os.Rename(top+"/srv/next", top+"/srv/site"))
		expect("srv/2/a")
	})
}

func TestKeptFileIsCheckedAgain(t *testing.T) {
	for name, moves := range map[string][]string{
		"its funguarded leaves the directory": {"srv/1/js", "js", "to-js", "srv/1/js"},
		"the directory leaves the roots":      {"srv/1", "1", "to-1", "srv/1"},
		"the next release links to the last":  {"srv/next", "srv/site"},
		"it becomes private":                  nil,
	} {
		top := tree(t, "srv/site -> 1", "srv/1/js/a", "to-js -> @/js", "to-1 -> @/1", "srv/next -> 2", "srv/2/js -> ../1/js")
		synctest.Test(t, func(t *testing.T) {
			settle()
			d := site(top)
			if got := bodyOf(t, roundTrip(d, "/js/a")) + bodyOf(t, roundTrip(d, "/js%2Fa")); got != "srv/1/js/a404 Not Found\n" {
				t.Fatal(got)
			}
			for i := 0; i < len(moves); i += 2 {
				must(t, os.Rename(top+"/"+moves[i], top+"/"+moves[i+1]))
			}
			if moves == nil {
				d.Access = d.Access.Except([]string{top + "/srv/1/js/a"})
			}
			if res := roundTrip(d, "/js/a"); res.StatusCode == http.StatusOK {
				t.Errorf("the file is served after %s", name)
			}
		})
	}
}

func TestSlowClientsHoldNoMemoryBeyondTheLimit(t *testing.T) {
	d := site(tree(t, "srv/site/0", "srv/site/1", "srv/site/2", "srv/site/3", "srv/site/4"))
	for i := range 5 {
		must(t, os.Truncate(fmt.Sprint(d.Path, "/", i), 2_000_000))
	}
	synctest.Test(t, func(t *testing.T) {
		settle()
		open := func(i int, want bool) io.Closer {
			body := roundTrip(d, fmt.Sprint("/", i)).Body
			t.Cleanup(func() { body.Close() })
			if _, isKept := body.(kept); isKept != want {
				t.Errorf("file %d is kept: %v", i, isKept)
			}
			return body
		}
		first := open(0, true)
		for i := 1; i < 5; i++ {
			open(i, i < 4)
		}
		first.Close()
		open(4, true)
		open(0, false)
	})
}
