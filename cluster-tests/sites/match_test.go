package sites

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const canaryRule = "next if header X-Canary=1"

// addCanarySite adds the site web with a guarded path, and the app next with 0 %.
func addCanarySite(t *testing.T, p *harness.POP) {
	harness.MustRunAt(t, p, "service add web --website --mode tcp --to web=100,next=0")
	harness.MustRunAt(t, p, "route set web /admin --allow 192.0.2.1")
	for _, app := range []string{"web", "next"} {
		harness.MustRunAt(t, p, "backend add %s-1 --app %[1]s --region eu --pop %s --addr %s", app, p.Node, harness.StartWebApp(t, app+"-1", nil))
	}
}

// awaitTestersResponse waits until a request with the canary's header gets a response that begins so, such as "200 next-1".
func awaitTestersResponse(t *testing.T, p *harness.POP, path, want string) {
	t.Helper()
	p.WaitFor(t, func() error {
		req, _ := http.NewRequest(http.MethodGet, "http://"+p.Listen+path, nil) // the URL is valid
		req.Header.Set("X-Canary", "1")
		res, err := harness.HTTPClient.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if got := fmt.Sprint(res.StatusCode, " ", string(body)); err != nil || !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s at %s gets %q, want %q; %v", path, p.Node, got, want, err)
		}
		return nil
	})
}

func TestOperatorSeesWhatBecomesOfATester(t *testing.T) {
	needs.Declare(t, needs.Time)
	p := harness.NewMesh(t, 1, "EDGEPROXY_APP=web", "EDGEPROXY_ACCESS_LOG=on").POPs[0]
	addCanarySite(t, p)
	p.MustRun(t, "service", "set", "web", "--match", canaryRule)
	awaitTestersResponse(t, p, "/", "200 next-1")
	waitForOutput(t, p, "requests", "("+canaryRule+")")
	p.WaitFor(t, func() error { return p.Log.CheckLine(`"match":"` + canaryRule) })

	p.MustRun(t, "service", "set", "web", "--match", "")
	awaitTestersResponse(t, p, "/", "200 web-1")
	change := regexp.MustCompile(p.Node + `:\d+`).FindString(p.MustRun(t, "history", "--limit", "1", "--json"))
	p.MustRun(t, "undo", change, "--yes")
	awaitTestersResponse(t, p, "/", "200 next-1")

	p.MustRun(t, "backend", "drain", "next-1")
	for range 5 {
		awaitTestersResponse(t, p, "/", "503")
	}
	harness.WaitForWarning(t, p, true, "next: ")
	harness.WaitForWarning(t, p, false, "web: ")
	harness.ExpectOutput(t, p, "explain 198.51.100.7 --app web --header X-Canary:1", canaryRule, `no backend of app "next"`)

	if errs := harness.ExpectOutput(t, p, "client deny 198.51.100.7 --app next", ""); strings.Contains(errs, "no effect") {
		t.Error(errs)
	}
	harness.ExpectOutput(t, p, "explain 198.51.100.7 --app web --header X-Canary:1", "is refused by a rule")
}
