package proxy

import (
	"net/http"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

func TestCachedIndexKeepsTheRestrictionOfItsFile(t *testing.T) {
	for kind, php := range map[string]string{"html": "", "php": "unix:/run/php.sock"} {
		t.Run(kind, func(t *testing.T) {
			targets := []target{webBackend(t, "a", func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set(httpmsg.FileImplied, "index."+kind)
				publicPage(w, r)
			})}
			behindCDN := Config{Forwarders: loopback}
			r := startSites(t, setup{Config: behindCDN, quiet: true, targets: targets}, cachingService(t, "/*."+kind+" allow=192.0.2.1"))
			t.Cleanup(func() { r.awaitBackground(t) })
			withFiles := snapshot(t, targets)
			meshtest.EditBackends(&withFiles.Backends, func(all []mesh.Backend) { all[0].Files, all[0].PHP = "/srv/site", php })
			r.router.Update(withFiles, time.Now())

			b := r.browser(t, "HTTP/2.0")
			eventually(t, "the office gets the page from the cache", func() bool { return b.get(t, "/tools/", "X-Forwarded-For", "192.0.2.1").isHit() })
			if a := b.get(t, "/tools/", "X-Forwarded-For", "192.0.2.2"); a.status != http.StatusForbidden {
				t.Errorf("a stranger gets the status %d, want 403", a.status)
			}
		})
	}
}
