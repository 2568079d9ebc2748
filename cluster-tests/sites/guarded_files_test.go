package sites

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/crypto/bcrypt"
)

// TestIndexPageIsGuardedAtEachPath asks a POP with a cache for the files of another POP.
func TestIndexPageIsGuardedAtEachPath(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, dir := harness.PlanMesh(t, 2), t.TempDir()
	harness.Mkdir(t, dir+"/stats")
	for _, name := range []string{"/index.html", "/stats/index.html", "/a.css"} {
		harness.Overwrite(t, dir+name, []byte(name))
	}
	edge, owner := m.POPs[0], m.POPs[1]
	owner.SetEnv("EDGEPROXY_FILE_ROOTS", dir)
	edge.SetEnv("EDGEPROXY_PROXY_PROTOCOL", "off")
	edge.SetEnv("EDGEPROXY_APP", "web")
	m.Start(t)
	run := func(command string) { edge.MustRun(t, strings.Fields(command)...) }
	expect := func(login, path, want string) {
		t.Helper()
		req, _ := http.NewRequest(http.MethodGet, "http://"+login+edge.Listen+path, nil)
		req.Header.Set("Accept", "text/html")
		edge.WaitFor(t, func() error {
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				return err
			}
			defer res.Body.Close()
			if got := fmt.Sprint(res.StatusCode, " ", res.Header.Get("Cache-Status")); !strings.HasPrefix(got, want) {
				return fmt.Errorf("%s gets %q, want %q", req.URL, got, want)
			}
			return nil
		})
	}
	listen := harness.FreeAddress(t) // explain finds a site by its port
	run("service add web --http --mode tcp --cache --listen " + listen)
	run("route set web /app --to files --strip --response-header Cache-Control:s-maxage=3600")
	run("backend add files --app files --spa --files " + dir + " --pop " + owner.Node + " --addr " + harness.FreeAddress(t))
	expect("", "/app/stats/", "200 edgeproxy; hit")
	expect("", "/app/cart/7", "200")

	hash, _ := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	password := "--user anna:" + string(hash)
	for _, c := range []struct{ flags, guest, user, reason string }{
		{password, "401", "200", "the password of"},
		{"--user off --status 410", "410", "410", "answers 410"},
		{"--allow 192.0.2.0/24", "403", "403", "answers 410"},
	} {
		for _, page := range []string{"/app/index.html", "/app/stats/index.html"} {
			run("route set web " + page + " --force " + c.flags)
		}
		for _, path := range []string{"/app/stats/", "/app/st%61ts/?a", "/app/", "/app/cart/7"} {
			expect("", path, c.guest)
			expect("anna:secret@", path, c.user)
			if text := edge.MustRun(t, "explain", "--json", "--url", "http://"+listen+path); !strings.Contains(text, c.reason) {
				t.Errorf("the explanation of %s lacks %q: %s", path, c.reason, text)
			}
		}
		expect("", "/app/a.css", "200")
	}

	// A path that the operator has opened stays open, though its page lies below a password.
	run("route remove web /app/index.html --force")
	run("route set web /app --force " + password)
	run("route set web /app/share --force --user off")
	expect("", "/app/cart/7", "401")
	expect("", "/app/share/7", "200")
}
