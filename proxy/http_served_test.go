package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// servedFile is a directory that has one file, and sends it for another path.
type servedFile struct {
	name, path string
	implied    string // not "" for a PHP site
	isFallback bool
}

func (f servedFile) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch {
	case f.isFallback && r.URL.Path != f.name:
		w.WriteHeader(http.StatusNotFound)
	case f.implied != "":
		w.Header().Set(httpmsg.FileImplied, f.implied)
	case f.name == f.path+".html":
		w.Header().Set("Content-Location", f.name)
	}
	w.Header().Set("Cache-Control", public)
	w.Header().Set("Content-Length", "4")
	fmt.Fprint(w, "page")
	return w.Result(), nil
}

// start returns a browser at a site with the file and one route.
func (f servedFile) start(t *testing.T, route string, caches bool) browser {
	service, targets := cachingService(t, route), []target{deadBackend(t, "a")}
	service.Cache = caches
	cfg := Config{Forwarders: loopback, Directory: func(*mesh.Backend) http.RoundTripper { return f }}
	r := startSites(t, setup{Config: cfg, quiet: true, targets: targets}, service)
	t.Cleanup(func() { r.awaitBackground(t) })
	snap := snapshot(t, targets)
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Files, all[0].SPA = "/srv/site", f.isFallback })
	if f.implied != "" {
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].PHP = "unix:/run/php.sock" })
	}
	r.router.Update(snap, time.Now())
	return r.browser(t, "HTTP/2.0")
}

func TestRouteOfAFileAppliesAtEachPathThatServesIt(t *testing.T) {
	restrictions := [4]string{"allow=192.0.2.1", "user=ann:HASH", "status=410", "rate_limit=1/1h"}
	refusals := [4]int{403, 401, 410, 429}
	for kind, c := range map[string]struct {
		servedFile
		want [4]int
	}{
		"file":             {servedFile{name: "/a.txt", path: "/a.txt"}, refusals},
		"index":            {servedFile{name: "/a/index.html", path: "/a/"}, refusals},
		"NAME.html":        {servedFile{name: "/a.html", path: "/a"}, refusals},
		"fallback page":    {servedFile{name: "/index.html", path: "/a", isFallback: true}, refusals},
		"index with PHP":   {servedFile{name: "/a/index.html", path: "/a/", implied: httpmsg.FileIndexPage}, refusals},
		"index script":     {servedFile{name: "/a/index.php", path: "/a/", implied: httpmsg.FileIndexScript}, refusals},
		"front controller": {servedFile{name: "/index.php", path: "/a", implied: httpmsg.FileFrontScript}, [4]int{403, 403, 200, 200}},
	} {
		for i, restriction := range restrictions {
			for _, caches := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, %s, cache %t", kind, restriction, caches), func(t *testing.T) {
					b := c.start(t, c.name+" "+restriction, caches)
					owner := b.get(t, c.path, "X-Forwarded-For", "192.0.2.1", "Authorization", basic("ann:secret"))
					if c.want == refusals && c.want[i] != http.StatusGone {
						owner.expect(t, 200, "page")
					}
					b.get(t, c.path, "X-Forwarded-For", "192.0.2.2") // uses the rate limit up
					stranger := b.get(t, c.path, "X-Forwarded-For", "192.0.2.2")
					stranger.expect(t, c.want[i], "")
				})
			}
		}
	}
}
