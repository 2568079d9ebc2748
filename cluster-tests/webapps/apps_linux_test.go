//go:build slow

package webapps

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// forgedHeaders are curl's arguments for a client that claims another address, protocol and host.
var forgedHeaders = []string{
	"-H", "X-Forwarded-For: 192.0.2.66", "-H", "X_Forwarded_For: 192.0.2.66", "-H", "X-Real-IP: 192.0.2.66", "-H", "Forwarded: for=192.0.2.66",
	"-H", "X-Forwarded-Proto: http", "-H", "x_forwarded-proto: http", "-H", "X-Forwarded-Ssl: off",
	"-H", "X-Forwarded-Host: 192.0.2.66", "-H", "Edgeproxy-Country: 192.0.2.66", "-H", "X-Request-Id: 192.0.2.66",
	"-H", "True-Client-IP: 192.0.2.66", "-H", "CF_Connecting_IP: 192.0.2.66", "-H", "Client-IP: 192.0.2.66",
}

// forgerAddr is the client address that an app gets for a request with forgedHeaders. The POP takes its loopback sender for a relay.
const forgerAddr = "192.88.99.253"

// startDjango returns the address of testdata/shop.py under gunicorn, which keeps idle connections for
// keepAlive seconds. Without --preload, it would listen before Django can answer, and kill each worker that needs 30 s to load it.
func startDjango(t *testing.T, keepAlive string) string {
	addr := harness.FreeAddress(t)
	startApp(t, addr, "gunicorn", "--bind", addr, "--preload", "--threads", "2", "--keep-alive", keepAlive,
		"--graceful-timeout", "1", "--chdir", "testdata", "shop:application")
	return addr
}

// TestDjango: an app that redirects to HTTPS is served, knows its visitor, and accepts a form.
func TestDjango(t *testing.T) {
	needs.Declare(t, needs.Root, needsDjango)
	s := startSite(t, 1)
	s.serve("shop", startDjango(t, "75"), "--health-check", "http path=/ interval=1s timeout=1m") // Django answers 400 to another host
	harness.Eventually(t, harness.WaitTimeout, func() error { return s.CheckVerdicts("shop", true, 1) })

	eachProtocol(func(protocol string) {
		got := s.curl(append([]string{protocol, "--location", "--max-redirs", "1", "http://shop.example.com/?a=1;b=%2F"}, forgedHeaders...)...)
		if want := `{"url": "https://shop.example.com/?a=1;b=%2F", "client": "` + forgerAddr + `", "body": ""}`; got != want {
			t.Errorf("%s: %s, want %s", protocol, got, want)
		}

		const form = "https://shop.example.com/order"
		cookies := filepath.Join(t.TempDir(), "cookies")
		token := s.curl(protocol, "--cookie-jar", cookies, form)
		if got := s.curl(protocol, "--cookie", cookies, "--referer", form, "--data", "item=tea&csrfmiddlewaretoken="+token, form); got != "ordered tea" {
			t.Errorf("%s: the form's answer is %s", protocol, got)
		}
	})

	s.run("service", "set", "shop", "--http=off")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if got := s.curl("--write-out", "%{redirect_url}", "https://shop.example.com/"); got != "https://shop.example.com/" {
			return fmt.Errorf("without --http the app must redirect to itself, or this test shows nothing: %s", got)
		}
		return nil
	})
}

// TestNode: the app gets true headers, and the client learns when the app breaks or is gone.
func TestNode(t *testing.T) {
	needs.Declare(t, needs.Root, needsNode)
	s := startSite(t, 1)
	app := startNode(t, "www")
	s.serve("www", app.addr)

	eachProtocol(func(protocol string) {
		const target = "/request?a=1;b=%zz"
		out := s.curl(append([]string{protocol, "--write-out", "\n%header{x-request-id}\n%{http_version}", "https://www.example.com" + target}, forgedHeaders...)...)
		lines := strings.Split(out, "\n")
		var got struct {
			URL     string
			Headers map[string]string
		}
		if err := json.Unmarshal([]byte(lines[0]), &got); err != nil || got.URL != target || "--http"+lines[2] != protocol || lines[1] == "" {
			t.Fatalf("%s: %v: %s", protocol, err, out)
		}
		for name, want := range map[string]string{
			"host": "www.example.com", "x-forwarded-host": "www.example.com", "x-forwarded-for": forgerAddr, "x-forwarded-proto": "https",
			"x-request-id": lines[1], "edgeproxy-pop": s.Node, "accept-encoding": "", "x_forwarded-proto": "", "x-forwarded-ssl": "",
			"true-client-ip": forgerAddr, "fly-client-ip": "",
		} {
			if got.Headers[name] != want {
				t.Errorf("%s: %s is %q, want %q", protocol, name, got.Headers[name], want)
			}
		}
		if strings.Contains(out, "192.0.2.66") {
			t.Errorf("%s: a forged header has reached the app: %s", protocol, out)
		}
		if out, err := s.curlCommand(protocol, "https://www.example.com/break").CombinedOutput(); err == nil {
			t.Errorf("%s: half an answer looks complete: %s", protocol, out)
		}
	})

	app.kill(t)
	page := s.curl("--write-out", "%{http_code} %header{x-request-id}", "https://www.example.com/")
	status, id, _ := strings.Cut(page[strings.LastIndex(page, "\n")+1:], " ")
	if status != "502" && status != "503" || !strings.Contains(page, "Request ID: "+id+"\n") {
		t.Errorf("without the app: %s", page)
	}
}

// TestWordPress: a user comes by plain HTTP, logs in with Chromium, and gets the dashboard.
func TestWordPress(t *testing.T) {
	needs.Declare(t, needs.Root, needsWordPress, needs.Debian("chromium"))
	s := startSite(t, 1)
	s.serve("blog", startWordPress(t))

	const start = "http://blog.example.com/wp-admin/"
	b := s.browse(start)
	b.WaitFor("document.readyState + ' ' + location.origin + location.pathname", "complete https://blog.example.com/wp-login.php")
	b.Eval("user_login.value = 'editor'; user_pass.value = 'only for this test'; document.querySelector('#wp-submit').click()")
	b.WaitFor("document.readyState + ' ' + document.querySelector('#wpbody h1').innerText", "complete Dashboard")
	b.WaitFor("location.href + ' ' + performance.getEntriesByType('navigation')[0].nextHopProtocol", "https://blog.example.com/wp-admin/ h2")
	for _, url := range b.Urls {
		if url != start && strings.HasPrefix(url, "http://blog.example.com") {
			t.Errorf("the page asks for %s without TLS", url)
		}
	}
	if n := s.Metric(t, "edgeproxy_http_requests_total", `app="blog"`, `class="5xx"`); n > 0 {
		t.Errorf("%v requests have failed", n)
	}
}

// startWordPress installs a blog with a database of its own, and returns the address of PHP's server.
func startWordPress(t *testing.T) string {
	dir := t.TempDir()
	mustRun(t, exec.Command("mkdir", "-p", dir+"/data/blog"))
	log := harness.StartServer(t, exec.Command("mariadbd", "--no-defaults", "--user=root", "--datadir="+dir+"/data", "--socket="+dir+"/mariadb.sock",
		"--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=8M"))
	root := dir + "/wordpress"
	mustRun(t, exec.Command("cp", "--recursive", "--dereference", "/usr/share/wordpress", root))
	mustRun(t, exec.Command("cp", "testdata/wp-config.php", root))
	harness.Eventually(t, harness.WaitTimeout, func() error { return log.CheckLine("ready for connections") })
	mustRun(t, exec.Command("php", "testdata/wp-install.php", root))
	addr := harness.FreeAddress(t)
	startApp(t, addr, "php", "-S", addr, "-t", root)
	return addr
}

// TestTwoSitesOnOneConnection: Chromium uses one connection for all names of a certificate, and
// each name still gets its own app.
func TestTwoSitesOnOneConnection(t *testing.T) {
	needs.Declare(t, needs.Root, needsNode, needs.Debian("chromium"))
	s := startSite(t, 1)
	s.serve("www", startNode(t, "first app").addr)
	s.serve("api", startNode(t, "second app").addr)

	b := s.browse("https://www.example.com/")
	b.WaitFor("document.body.innerText", "first app")
	if got := b.Eval("fetch('https://api.example.com/', {credentials: 'include'}).then(answer => answer.text())"); got != "second app" {
		t.Errorf("the second name gets %q", got)
	}
	b.WaitFor("performance.getEntriesByName('https://api.example.com/').map(e => e.nextHopProtocol + ', connected in ' + (e.connectEnd - e.connectStart)).join()",
		"h2, connected in 0")
}
