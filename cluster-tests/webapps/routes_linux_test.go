package webapps

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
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

func startNginx(t *testing.T, locations string) (addr string) {
	addr, dir := harness.FreeAddress(t), t.TempDir()
	config := filepath.Join(dir, "nginx.conf")
	harness.Overwrite(t, config, fmt.Appendf(nil, "daemon off; master_process off; pid %s/pid; events {}\nhttp { access_log off; server { listen %s;\n%s} }", dir, addr, locations))
	startApp(t, addr, "nginx", "-e", "stderr", "-c", config)
	return addr
}
