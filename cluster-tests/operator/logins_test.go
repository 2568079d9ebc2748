package operator

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestCommandsShowAWrongLoginPath: status warns of a path that admits everyone. Probe fails for it, and for one that cannot admit.
func TestCommandsShowAWrongLoginPath(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.StartPOP(t, nil, harness.NoHealthChecks, harness.LongConnectTimeout, "EDGEPROXY_HTTP_ADDR=off")
	sso := harness.StartWebApp(t, "sso", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(cmp.Or(map[string]int{"/check": 401, "/typo": 404, "/broken": 500}[r.URL.Path], 200))
	})
	addr := harness.FreeAddress(t)
	harness.MustRunAt(t, p, "service add web --listen %s --mode tls-terminate --sni localhost --cert self-signed --http", addr)
	harness.MustRunAt(t, p, "backend add web-1 --app web --region sa --addr %s", harness.StartWebApp(t, "web", nil))
	harness.MustRunAt(t, p, "route set web /admin --forward-auth sso/ping")
	harness.WaitForWarning(t, p, true, "sso", "closed at web")
	harness.MustRunAt(t, p, "backend add sso-1 --app sso --region sa --addr %s", sso)
	harness.WaitForWarning(t, p, true, "/admin", "without credentials", "sso/ping")
	harness.ExpectWords(t, p.MustRun(t, "explain", "--url", "https://localhost"+addr[strings.LastIndex(addr, ":"):]+"/admin"), "login server sso")

	for _, c := range []struct {
		change, status string
		fails          bool
	}{
		{"route set web /admin --forward-auth sso/ping", "200", true},
		{"route set web /admin --forward-auth sso/check", "401 from the POP", false},
		{"route set web /admin --forward-auth sso/typo", "404 from the POP", true},
		{"route set web /admin --forward-auth sso/broken", "502 from the POP", true},
		{"service set web --maintenance", "503 from the POP", false},
	} {
		p.MustRun(t, strings.Fields(c.change)...)
		p.WaitFor(t, func() error {
			_, rows := runProbe(t, p, "sso")
			if len(rows) != 1 || rows[0].Answer != c.status || strings.Contains(rows[0].Error, "login server sso") != c.fails {
				return fmt.Errorf("after %s: %+v", c.change, rows)
			}
			return nil
		})
	}
	harness.WaitForWarning(t, p, false, "without credentials")
}
