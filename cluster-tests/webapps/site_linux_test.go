//go:build slow

package webapps

import (
	"bufio"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestMain(m *testing.M) {
	if os.Getenv("EDGEPROXY_TEST") == "" {
		os.Exit(m.Run()) // all tests skip, so edgeproxy is not built
	}
	harness.Main(m)
}

// What the apps need.
var (
	needsNode      = needs.Debian("nodejs")
	needsGunicorn  = needs.Debian("gunicorn")
	needsDjango    = needs.Debian("gunicorn", "python3-django")
	needsWordPress = needs.Debian("mariadb-server-core", "php-cli", "php-mysql", "wordpress", "wordpress-theme-twentytwentythree")
)

const (
	// visitorAddr is the address of curl. The POPs connect to the apps from another one.
	visitorAddr = "127.99.0.7"
	// python is Debian's, which finds the modules of Debian's packages.
	python = "/usr/bin/python3"
	// longPauses lets a client pause in a body for as long as a test takes.
	longPauses = "EDGEPROXY_HTTP_BODY_TIMEOUT_SECS=3600"
)

// site is a POP at which example.com and all names below it arrive, with a certificate for all of them.
type site struct {
	*harness.POP
	t      *testing.T
	ip     string
	root   string         // for directories that the POPs serve
	peers  []*harness.POP // the other POPs of its mesh
	ca     *harness.CA
	caFile string
	cert   harness.IssuedCert
}

var siteCount atomic.Int32

// startSite starts a mesh of this many POPs. Only the first listens for clients.
func startSite(t *testing.T, pops int, env ...string) *site {
	needs.Check(t, needs.Root, needs.Debian("curl"))
	s := &site{t: t, ip: fmt.Sprintf("127.80.0.%d", siteCount.Add(1)), ca: harness.NewCA(t), caFile: filepath.Join(t.TempDir(), "ca.pem")}
	harness.Overwrite(t, s.caFile, s.ca.PEM)
	certDir := t.TempDir()
	s.root = t.TempDir()
	s.cert = s.ca.Issue(t, "*.example.com", "example.com")
	s.cert.Install(t, filepath.Join(certDir, "site"))

	m := &harness.Mesh{Key: harness.NewKey()}
	for range pops {
		p := m.Add(t, append(env, "EDGEPROXY_LOG_LEVEL=info", "EDGEPROXY_HTTP_ADDR=off")...)
		p.SetEnv("EDGEPROXY_FILE_ROOTS", s.root+","+p.Dir)
	}
	s.POP, s.peers = m.POPs[0], m.POPs[1:]
	s.SetEnv("EDGEPROXY_CERT_DIR", certDir)
	s.SetEnv("EDGEPROXY_HTTP_ADDR", s.ip+":80")
	for _, p := range m.POPs { // the first one takes port 443
		p.Start(t)
		if p == s.POP {
			s.publish("default", "--http")
		}
	}
	harness.WaitForMesh(t, m.POPs...)
	return s
}

// run runs a command of edgeproxy.
func (s *site) run(args ...string) {
	s.t.Helper()
	s.MustRun(s.t, args...)
}

// publish adds the service of an app under the name APP.example.com.
func (s *site) publish(app string, flags ...string) {
	s.t.Helper()
	s.run(append([]string{"service", "add", app, "--listen", s.ip + ":443", "--mode", "tls-terminate", "--sni", app + ".example.com"}, flags...)...)
	harness.WaitForListener(s.t, s.ip+":443")
}

// addBackend adds a backend of an app, and waits until it takes requests.
func (s *site) addBackend(id, app, addr string, flags ...string) {
	s.t.Helper()
	s.run(append([]string{"backend", "add", id, "--app", app, "--region", "sa", "--addr", addr}, flags...)...)
	s.waitForState(id, "up")
}

func (s *site) waitForState(id, state string) {
	s.t.Helper()
	harness.Eventually(s.t, harness.WaitTimeout, func() error { return s.CheckState(id, state) })
}

// serve publishes an app with one backend as an HTTP service.
func (s *site) serve(app, addr string, flags ...string) {
	s.t.Helper()
	s.publish(app, append([]string{"--http"}, flags...)...)
	s.addBackend(app, app, addr)
}

// curlCommand returns curl with these arguments. It reaches only the site.
func (s *site) curlCommand(args ...string) *exec.Cmd {
	return exec.CommandContext(s.t.Context(), "curl", append([]string{"-q", "--silent", "--show-error", "--max-time", "300", "--noproxy", "*",
		"--cacert", s.caFile, "--interface", visitorAddr, "--connect-to", "::" + s.ip + ":"}, args...)...)
}

// curl returns what curl prints, and ends the test if it fails.
func (s *site) curl(args ...string) string {
	s.t.Helper()
	return mustRun(s.t, s.curlCommand(args...))
}

// client returns Go's HTTP/2 client for the site.
func (s *site) client() *http.Client { return s.clientOf("www") }

// clientOf is client with the name APP.example.com in its handshakes.
func (s *site) clientOf(app string) *http.Client {
	transport := &http.Transport{
		TLSClientConfig: s.ca.ClientConfig(app + ".example.com"), ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, s.ip+":443")
		},
	}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// browse opens a page in Chromium, which reaches only the site and trusts its certificate.
func (s *site) browse(url string) *harness.Browser {
	return harness.OpenBrowser(s.t, url, 1200, false, s.browserFlags()...)
}

func (s *site) browserFlags() []string {
	leaf, err := x509.ParseCertificate(s.cert.Certificate.Certificate[0])
	if err != nil {
		s.t.Fatal(err)
	}
	key := sha256.Sum256(leaf.RawSubjectPublicKeyInfo)
	return []string{"--no-proxy-server", "--disable-background-networking",
		"--host-resolver-rules=MAP *example.com " + s.ip + ", MAP * ~NOTFOUND, EXCLUDE " + s.ip,
		"--ignore-certificate-errors-spki-list=" + base64.StdEncoding.EncodeToString(key[:])}
}

func mustRun(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// expectShownWarnings ends the test if a step of a guide has printed a warning that the page does not show.
func expectShownWarnings(t *testing.T, step harness.GuideStep, out string) {
	t.Helper()
	if err := step.CheckWarnings(out); err != nil {
		t.Fatal(err)
	}
}

// startApp starts a server, and waits until it listens at addr.
func startApp(t *testing.T, addr string, command ...string) (*os.Process, *harness.LogBuffer) {
	t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env = append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1")
	log := harness.StartServer(t, cmd)
	harness.WaitForListener(t, addr)
	return cmd.Process, log
}

// countingApp is a server that prints its requests to /count: testdata/app.js, or testdata/workers.py.
type countingApp struct {
	name, addr string
	process    *os.Process
	logs       []*harness.LogBuffer // one for each run
}

func startNode(t *testing.T, name string) *countingApp {
	a := &countingApp{name: name, addr: harness.FreeAddress(t)}
	a.start(t)
	return a
}

func (a *countingApp) start(t *testing.T) {
	process, log := startApp(t, a.addr, "node", "testdata/app.js", a.name, a.addr)
	a.process, a.logs = process, append(a.logs, log)
}

func (a *countingApp) kill(t *testing.T) {
	if err := a.process.Kill(); err != nil {
		t.Fatal(err)
	}
	harness.WaitForNoListener(t, a.addr)
}

// received returns the IDs of the requests to /count with a method.
func (a *countingApp) received(method string) (ids []string) {
	for _, log := range a.logs {
		for line := range strings.Lines(log.String()) {
			if id, ok := strings.CutPrefix(line, method+" "); ok {
				ids = append(ids, strings.TrimSpace(id))
			}
		}
	}
	return ids
}

// waitForCount waits until the app has printed n lines for a method or another event.
func (a *countingApp) waitForCount(t *testing.T, event string, n int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if missing := n - len(a.received(event)); missing > 0 {
			return fmt.Errorf("%s lacks %d lines %s", a.name, missing, event)
		}
		return nil
	})
}

// eachProtocol calls check with curl's flag for each version of HTTP.
func eachProtocol(check func(flag string)) {
	check("--http1.1")
	check("--http2")
}

// readLine returns the next line that is not empty.
func readLine(r *bufio.Reader) (string, error) {
	for {
		line, err := r.ReadString('\n')
		if line = strings.TrimSpace(line); line != "" || err != nil {
			return line, err
		}
	}
}

// fetch returns the body of an answer, or an error if its status is not 200.
func fetch(client *http.Client, method, url, body string) (string, error) {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	answer, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return string(text), err
}
