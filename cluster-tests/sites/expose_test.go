package sites

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// planExposeMesh returns the POPs eu and us, whose authority does not answer.
func planExposeMesh(t *testing.T) (m *harness.Mesh, eu, us *harness.POP) {
	m = harness.PlanMesh(t, 2, "EDGEPROXY_HTTP_ADDR=off", "EDGEPROXY_PROXY_PROTOCOL=off",
		"EDGEPROXY_ACME_DIRECTORY=https://"+harness.FreeAddress(t)+"/dir")
	m.POPs[0].SetEnv("EDGEPROXY_NODE_ID", "eu")
	m.POPs[1].SetEnv("EDGEPROXY_NODE_ID", "us")
	return m, m.POPs[0], m.POPs[1]
}

func startEmptyApp(t *testing.T) string {
	return harness.StartWebApp(t, "web", func(http.ResponseWriter, *http.Request) {})
}

// expectExpose runs expose, checks its exit code, its words and the width of its sentences, and returns its stdout.
func expectExpose(t *testing.T, p *harness.POP, args string, want int, words ...string) string {
	t.Helper()
	code, out, errs := p.Run(t, strings.Fields("expose "+args)...)
	t.Logf("expose %s\n%s%s", args, errs, out)
	if code != want || !harness.ContainsAll(strings.ReplaceAll(errs, "\nedgeproxy: ", " ")+out, words) {
		t.Errorf("exit code %d, want %d and %q", code, want, words)
	}
	if code != 0 && strings.Contains(errs, "is now open") {
		t.Error("it fails, but says that the site is open")
	}
	for line := range strings.SplitSeq(errs, "\n") {
		if len(line) > 80 && !strings.HasPrefix(line, "edgeproxy:   ") {
			t.Errorf("more than 80 columns: %s", line)
		}
	}
	return out
}

func TestExposeAtTwoPOPs(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, eu, us := planExposeMesh(t)
	eu.Start(t)
	const host, app = " --host Shop.localhost", "shop-localhost-2"
	addr, listen := startEmptyApp(t), harness.FreeAddress(t) // only eu can listen there, because it starts first
	eu.MustRun(t, "backend", "add", "db", "--app", "shop-localhost", "--addr", addr)
	var first struct{ App string }
	out := expectExpose(t, eu, addr+host+" --json --listen "+listen, 0, "self-signed", "served_by")
	if err := json.Unmarshal([]byte(out), &first); err != nil || first.App != app {
		t.Fatalf("the app is %q (%v), want an unused name", first.App, err)
	}
	eu.MustRun(t, "route", "set", app, "/", "--allow", "192.0.2.1")
	eu.MustRun(t, "service", "set", app, "--cache")

	us.Start(t)
	expectExpose(t, us, us.Dir+host, 1, "do not mix", "route set "+app)
	expectExpose(t, us, startEmptyApp(t)+host+" --no-wait --stateless", 0, "added backend "+app+"-us", "is now stateless")
	harness.WaitForEqualRows(t, harness.WaitTimeout, m.POPs...)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, app+"-us", "up")
	before := eu.MustRun(t, "export")
	harness.ExpectWords(t, before, "cache: true", "192.0.2.1", "affinity_ttl: 0", "retry: true")
	expectExpose(t, eu, "http://"+addr+"/"+host, 0, "nothing is changed", "is served by eu and us")
	expectExpose(t, eu, harness.FreeAddress(t)+host, 1, "on this machine", "backend set "+app+"-eu --addr")
	expectExpose(t, eu, addr+host+",b.localhost", 1, "--add-host b.localhost")
	expectExpose(t, eu, addr+" --listen "+listen, 1, "without the restrictions of "+app)
	expectExpose(t, us, addr+host+" --listen "+listen+","+harness.FreeAddress(t), 1, "but listens at")
	if after := eu.MustRun(t, "export"); after != before {
		t.Errorf("the rows have changed from\n%s\nto\n%s", before, after)
	}
	eu.MustRun(t, "service", "set", app, "--to", "shop-localhost")
	expectExpose(t, eu, addr+host, 1, "has --to", "backend add")

	addr = startEmptyApp(t)
	out = expectExpose(t, eu, addr+" --json --listen "+listen, 0, `"https://127.`)
	var second struct{ Change string }
	if err := json.Unmarshal([]byte(out), &second); err != nil || second.Change == "" {
		t.Fatalf("no change in %s: %v", out, err)
	}
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "site-eu", "up")
	expectExpose(t, us, addr+" --no-wait", 0)
	harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, "site-us", "up")
	harness.ExpectOutput(t, eu, "undo "+second.Change, "no listener would serve app site")
	harness.ExpectOutput(t, eu, "undo "+second.Change+" --yes", "no listener serves app site")
}

// TestExposeStateless: the requests of one client reach both backends, and a failed GET is repeated.
func TestExposeStateless(t *testing.T) {
	needs.Declare(t, needs.Time)
	_, p, _ := planExposeMesh(t)
	p.SetEnv("EDGEPROXY_BINDING_TTL_SECS", "600") // the default, which the harness turns off
	p.Start(t)
	startApp := func(id string) string {
		return harness.StartWebApp(t, id, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/not-at-"+id {
				w.WriteHeader(http.StatusInternalServerError)
			}
			w.Header().Set("Served-By", id)
		})
	}
	listen := harness.FreeAddress(t)
	client := http.Client{Transport: harness.NewVisitor(t, listen, false).Transport}
	// awaitServers waits until twenty requests for a path are served by this number of backends, and none fails.
	awaitServers := func(path string, want int) {
		t.Helper()
		p.WaitFor(t, func() error {
			servers := map[string]bool{}
			for range 20 {
				response, err := client.Get("https://" + listen + path)
				if err != nil {
					return err
				}
				response.Body.Close()
				if response.StatusCode != http.StatusOK {
					return errors.New(response.Status)
				}
				servers[response.Header.Get("Served-By")] = true
			}
			if len(servers) != want {
				return fmt.Errorf("served by %v, want %d backends", servers, want)
			}
			return nil
		})
	}
	args := startApp("a") + " --listen " + listen
	expectExpose(t, p, args+" --stateless", 0, "added service site")
	p.MustRun(t, "backend", "add", "b", "--app", "site", "--pop", p.Node, "--addr", startApp("b"))
	awaitServers("/", 2)
	expectExpose(t, p, args+" --stateless", 0, "nothing is changed")
	expectExpose(t, p, args, 0, "nothing is changed")

	expectExpose(t, p, args+" --stateless=false", 0, "is no longer stateless")
	awaitServers("/", 1)
	expectExpose(t, p, args+" --stateless", 0, "is now stateless")
	awaitServers("/", 2)
	awaitServers("/not-at-b", 1)
}

// TestExposeAtTwoPOPsAtOnce: a deploy tool runs the command on all machines in parallel.
func TestExposeAtTwoPOPsAtOnce(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, eu, us := planExposeMesh(t)
	eu.Start(t)
	us.Start(t)
	var commands sync.WaitGroup
	args := startEmptyApp(t) + " --host shop.localhost --no-wait --listen " + harness.FreeAddress(t)
	for _, p := range m.POPs {
		commands.Go(func() { expectExpose(t, p, args, 0) })
	}
	commands.Wait()
	for _, id := range []string{"shop-localhost-eu", "shop-localhost-us"} { // a second site would have a number
		harness.WaitForStateOnAll(t, harness.WaitTimeout, m.POPs, id, "up")
	}
}

func TestExposeNamesWhatIsMissing(t *testing.T) {
	needs.Declare(t, needs.Time)
	_, p, cutOff := planExposeMesh(t)
	cutOff.Launch(t)
	cutOff.WaitFor(t, cutOff.FindAddresses)
	addr, dir, listen := startEmptyApp(t), t.TempDir(), " --listen "+harness.FreeAddress(t)
	expectExpose(t, cutOff, addr+listen+" --timeout 1ms", 1, "rows of the mesh", "nothing was written")
	cutOff.Kill(t)

	p.SetEnv("EDGEPROXY_FILE_ROOTS", dir)
	p.Start(t)
	for args, words := range map[string]string{
		"nonsense": "give a port", dir + "/none": "does not exist", p.DB: "not a directory", p.Dir: "file_roots",
		addr + " --spa": "for a directory", addr + " --host=": "--host is empty", addr + " --host a/b": "--host: ",
		addr + " --cert acme": "needs a name", addr + " --cert foo": "acme or self-signed\n",
		":99999": "1 to 65535", "https://a.localhost:65536": "1 to 65535", "123456.localhost": "is not ip:port",
	} {
		expectExpose(t, p, args+listen, 2, words)
	}
	expectExpose(t, p, harness.RefusingAddr(t).String()+listen+" --host a.localhost --timeout 1ms", 1, "the app at", "does not answer")
	expectExpose(t, p, addr+listen+" --host b.localhost --cert acme", 1, "terms of Let's Encrypt", "cert renew b-localhost")
	expectExpose(t, p, addr+" --host c.localhost --timeout 1ms --listen "+startEmptyApp(t), 1, "cannot listen at", "service b-localhost also uses")
	expectExpose(t, p, dir+listen+" --host empty.localhost --no-wait", 0, "has no index.html")
	if err := os.WriteFile(dir+"/index.php", nil, 0o644); err != nil {
		t.Fatal(err)
	}
	expectExpose(t, p, dir+listen+" --host d.localhost --stateless", 1, "would not run index.php", "service add d-localhost", " --stateless ", "--php unix:")
	if err := os.WriteFile(dir+"/index.html", []byte("shop"), 0o644); err != nil {
		t.Fatal(err)
	}
	expectExpose(t, p, dir+listen+" --spa --host d.localhost", 0, "is served by eu")
	expectExpose(t, p, dir+"/ --host d.localhost", 0, "nothing is changed")
	p.MustRun(t, "backend", "set", "d-localhost-eu", "--spa=false", "--php", harness.RefusingAddr(t).String())
	expectExpose(t, p, p.Dir+" --host d.localhost", 1, "runs PHP", "--php 127.")
}
