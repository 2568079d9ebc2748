//go:build slow

package webapps

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	loginsGuide = "guides/logins.md"
	loginPage   = "Log in" // the text of the provider's page
	asJane      = "user=jane.doe@example.com groups=engineering,design device="
)

// TestLoginsGuide follows the guide at the POP eu, with the real oauth2-proxy. Chromium logs in at another POP,
// which reaches the login server through eu. It then changes to eu, and logs out there.
func TestLoginsGuide(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("chromium", "libnss3-tools", "openssl"))
	r := newGuideReader(startSite(t, 2))
	r.publishApp()
	r.startOAuth2Proxy()
	r.follow("Require a login")
	r.eu.MustRun(t, "backend", "set", "sso-eu", "--pop", r.eu.Node) // as if the POPs had a machine each
	r.follow("Open a path, or require a group")
	r.follow("Client certificates")
	r.checkOnlyPingWarns()
	r.importCertificate()

	b := harness.OpenBrowserAt(t, r.home, r.browserFlags()...)
	visit(b, "/api", "/api user= groups= device=laptop")
	visit(b, "/wiki?page=1", loginPage)
	b.Eval("login.click()")
	b.WaitFor(pageText, "/wiki?page=1 "+asJane)
	visit(b, "/admin", "Forbidden") // jane is not in that group
	visit(b, "/health", "/health user= groups= device=")

	r.moveSiteToEU()
	visit(b, "/wiki?page=2", "/wiki?page=2 "+asJane)
	visit(b, "/oauth2/sign_out", loginPage)
	visit(b, "/admin", "Unauthorized")
}

const pageText = "document.body.innerText.trim()"

// visit opens a path of the site, and waits for the text of the page at which the browser ends.
func visit(b *harness.Browser, path, want string) {
	b.Open("https://example.com" + path)
	b.WaitFor(pageText, want)
}

// guideReader runs commands at the second POP of a site. The first POP gets the requests.
type guideReader struct {
	*site
	eu   *harness.POP
	home string
}

func newGuideReader(s *site) *guideReader {
	r := &guideReader{site: s, eu: s.peers[0], home: s.t.TempDir()}
	harness.Overwrite(s.t, r.home+"/hosts", []byte(s.ip+" example.com\n"))
	return r
}

// shell returns a command of the reader, in which edgeproxy talks to eu. It has a mount namespace with its own /etc/hosts.
func (r *guideReader) shell(command string) *exec.Cmd {
	command = strings.Replace(command, "sudo edgeproxy", harness.Binary, 1)
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", "mount --bind hosts /etc/hosts; "+command)
	cmd.Dir = r.home
	cmd.Env = append(slices.Clone(r.eu.Env), "HOME="+r.home, "SSL_CERT_FILE="+r.caFile)
	return cmd
}

// follow runs the commands of a section. One with output is repeated until it prints that, as in TestGuides.
func (r *guideReader) follow(section string) {
	for _, step := range harness.ReadSteps(r.t, loginsGuide, section) {
		r.t.Logf("%s: %s", step.Place, step.Command)
		if len(step.Output) == 0 {
			expectShownWarnings(r.t, step, mustRun(r.t, r.shell(step.Command)))
			continue
		}
		harness.Eventually(r.t, harness.WaitTimeout, func() error {
			out, err := r.shell(step.Command).CombinedOutput()
			if err != nil {
				return fmt.Errorf("%w\n%s", err, out)
			}
			expectShownWarnings(r.t, step, string(out))
			return harness.CheckOutput(string(out), step.Output)
		})
	}
}

// publishApp sets up the site with which the guide begins. Its pages show what the app has learnt about the client.
func (r *guideReader) publishApp() {
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		h := req.Header
		fmt.Fprintf(w, "%s user=%s groups=%s device=%s", req.URL, h.Get("X-Auth-Request-Email"), h.Get("X-Auth-Request-Groups"), h.Get("X-Device"))
	}))
	r.t.Cleanup(app.Close)
	r.run("service", "add", "example-com", "--listen", r.ip+":443", "--mode", "tls-terminate", "--sni", "example.com", "--website")
	r.addBackend("example-com-eu", "example-com", app.Listener.Addr().String(), "--pop", r.eu.Node)
	r.eu.WaitFor(r.t, func() error { return r.eu.CheckState("example-com-eu", "up") })
}

// startOAuth2Proxy starts a provider, and oauth2-proxy with the guide's file.
func (r *guideReader) startOAuth2Proxy() {
	programs := filepath.Join(harness.RepoRoot, "dist/sso")
	if _, err := os.Stat(programs); err != nil {
		r.t.Fatalf("%v; .ci/prepare builds oauth2-proxy there", err)
	}
	provider := r.ip + ":4181"
	startApp(r.t, provider, programs+"/provider", provider, "CLIENT-ID", "CLIENT-SECRET")
	config := strings.Replace(harness.ReadBlock(r.t, loginsGuide, "toml"), "https://id.example.com", "http://"+provider+"/oidc", 1)
	harness.Overwrite(r.t, r.home+"/oauth2-proxy.cfg", []byte(config))
	r.follow("Start oauth2-proxy")
	harness.StartServer(r.t, r.shell("exec "+programs+"/oauth2-proxy --config oauth2-proxy.cfg"))
	harness.WaitForListener(r.t, "127.0.0.1:4180")
}

// checkOnlyPingWarns adds a route with a wrong path. The first POP must warn of it, and no POP of the guide's older routes.
func (r *guideReader) checkOnlyPingWarns() {
	r.eu.MustRun(r.t, "route", "set", "example-com", "/wrong", "--forward-auth", "sso/ping")
	r.WaitFor(r.t, func() error {
		all := slices.DeleteFunc(r.Status(r.t).Warnings, func(w api.Warning) bool { return w.Help != "login-admits-everyone" })
		isOwn := func(w api.Warning) bool { return w.POP == r.Node }
		isMistaken := func(w api.Warning) bool { return !strings.Contains(w.Text, "sso/ping") }
		if !slices.ContainsFunc(all, isOwn) || slices.ContainsFunc(all, isMistaken) {
			return fmt.Errorf("the warnings about login servers are %v", all)
		}
		return nil
	})
}

// importCertificate gives the reader's Chromium the guide's certificate, and lets it choose that without a dialog.
func (r *guideReader) importCertificate() {
	mustRun(r.t, r.shell(`mkdir -p .pki/nssdb Default
		certutil -d sql:.pki/nssdb -N --empty-password
		pk12util -d sql:.pki/nssdb -i laptop.p12 -W choose-another`))
	harness.Overwrite(r.t, r.home+"/Default/Preferences", []byte(`{"profile": {"content_settings": {"exceptions": {
		"auto_select_certificate": {"https://example.com:443,*": {"setting": {"filters": [{"ISSUER": {"CN": "team"}}]}}}
	}}}}`))
}

// moveSiteToEU stops the first POP, and lets eu listen at the site's address.
func (r *guideReader) moveSiteToEU() {
	r.Stop(r.t)
	r.eu.Stop(r.t)
	certDir := r.t.TempDir()
	r.cert.Install(r.t, filepath.Join(certDir, "site"))
	r.eu.SetEnv("EDGEPROXY_CERT_DIR", certDir)
	r.eu.Start(r.t)
	r.eu.WaitFor(r.t, func() error {
		return r.curlCommand("--fail", "--fail-early", "https://example.com/health", "https://example.com/wiki").Run()
	})
}
