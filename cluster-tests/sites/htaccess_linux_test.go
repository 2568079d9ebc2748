package sites

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"golang.org/x/crypto/bcrypt"
)

const fromOffice = " X-Forwarded-For:192.0.2.7"

// addStaffFolder gives a site a directory that admits only some clients, and lets the cache keep all responses.
func (s *phpSite) addStaffFolder(t *testing.T) {
	writeFiles(t, s.dir+"/1", map[string]string{"staff/.htaccess": "Require valid-user", "staff/pay.txt": "salaries", "staff/index.php": phpScript,
		"staff/docs/index.html": "a handbook"})
	s.run(t, "route set web / --response-header Cache-Control:public,max-age=600")
}

func TestHtaccessWithAPasswordNeedsAGuard(t *testing.T) {
	s := startPHPSite(t)
	s.addStaffFolder(t)
	expectHidden := func() {
		t.Helper()
		for _, request := range []string{"GET /staff/pay.txt", "GET /staff/pay.txt Range:bytes=1-", "GET /staff/pay.txt If-None-Match:*",
			"GET /staff/pay.txt Edgeproxy-Restricted:*", "GET //st%61ff/docs/", "GET /staff/?closed", "GET /staff/users/7?closed", "POST /staff/index.php/a?closed"} {
			s.expect(t, request+fromOffice, "status 404")
		}
	}
	expectCached := func(path, text string) {
		t.Helper()
		for _, p := range s.pops {
			awaitResponse(t, p, "GET "+path+fromOffice, "; hit", text, "private", "!Edgeproxy-")
		}
	}
	expectHidden()
	waitForOutput(t, s.near, "backend set web-1 --php unix:"+s.dir+"/fpm", "staff/.htaccess", "--user, --forward-auth, --client-ca or --allow")

	listen := harness.FreeAddress(t) // explain finds a site by its port
	s.run(t, "service set web --listen "+listen)
	explain := []string{"explain", "192.0.2.7", "--json", "--url", "http://" + listen + "/staff/pay.txt"}
	harness.ExpectWords(t, s.near.MustRun(t, explain...), "staff/.htaccess", "admits only some clients")

	s.run(t, "route set web /staff --allow 192.0.2.0/24")
	if text := s.near.MustRun(t, explain...); strings.Contains(text, "gets 404") {
		t.Errorf("with a guard, explain says %s", text)
	}
	expectCached("/staff/pay.txt", "salaries")
	s.expect(t, "GET /staff/"+fromOffice, "SCRIPT_NAME=/staff/index.php;", "!RESTRICTED")
	s.expect(t, "GET /staff/pay.txt", "status 403")
	expectCached("/staff/users/7?public", "SCRIPT_NAME=/index.php;")
	s.run(t, "route set web /staff --force --allow off")
	expectHidden()
	s.expect(t, "GET /staff/users/7?public"+fromOffice, "status 404")
	s.run(t, "route set web /staff --force --allow 0.0.0.0/0,::/0")
	s.expect(t, "GET /staff/pay.txt", "status 404")
	s.run(t, "route set web /staff --force --allow off")

	s.run(t, "route set web /staff/*.php,html --allow 192.0.2.0/24")
	expectCached("/staff/?public", "SCRIPT_NAME=/staff/index.php;")
	expectCached("/staff/docs/", "a handbook")
	s.expect(t, "GET /staff/pay.txt"+fromOffice, "status 404")
	s.run(t, "route remove web /staff/*.php,html --force")
	s.expect(t, "GET /staff/?public"+fromOffice, "status 404")

	s.run(t, "client deny 192.88.0.0/16")
	expectHidden()
	s.run(t, "client allow 192.0.2.0/24 --app web")
	s.run(t, "client allow 127.0.0.0/8 --app web")
	s.run(t, "client deny all --app web")
	expectCached("/staff/pay.txt", "salaries")
	s.run(t, "client allow all --app web")
	for _, p := range s.pops {
		awaitResponse(t, p, "GET /staff/pay.txt"+fromOffice, "status 404")
	}

	hash, _ := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost) // the cost is valid
	s.run(t, "route set web /staff --force --user ann:"+string(hash))
	s.expect(t, "GET /staff/pay.txt", "status 401")
	for _, p := range s.pops {
		expectLogin(t, p, "/staff/pay.txt")
	}
	s.awaitRuns(t, "closed", 0)
}

func TestTopHtaccessWithAnAllowlistIsAnOutageUntilItHasARoute(t *testing.T) {
	s := startPHPSite(t)
	awaitOutage := func(want bool) {
		t.Helper()
		for _, p := range s.pops {
			p.WaitFor(t, func() error {
				all := p.Status(t).Warnings
				isOutage := func(w api.Warning) bool {
					return w.Severity == api.Outage && strings.Contains(w.Text, `".htaccess" admits only`)
				}
				if slices.ContainsFunc(all, isOutage) != want {
					return fmt.Errorf("want the outage: %t, got %v", want, all)
				}
				return nil
			})
		}
	}
	writeFiles(t, s.dir+"/1", map[string]string{".htaccess": "Require ip 192.0.2.0/24"})
	s.run(t, "route set web / --response-header Cache-Control:public,max-age=600")
	awaitOutage(true)
	s.expect(t, "GET /page?closed Edgeproxy-Opened:/page", "status 404")

	s.run(t, "route set web / --allow 192.0.2.0/24")
	awaitOutage(false)
	for _, p := range s.pops {
		awaitResponse(t, p, "GET /a.css"+fromOffice, "; hit")
	}
	s.run(t, "route set web /a.css --force --allow off")
	s.run(t, "route set web /up --force --allow off")
	s.run(t, "route set web /hook --to web --force --allow off")
	s.expect(t, "GET /a.css", "a style")
	s.expect(t, "GET /up/a.png", "status 200", "!Edgeproxy-Needs")
	s.expect(t, "POST /hook", "SCRIPT_NAME=/index.php;")
	s.expect(t, "GET /page?closed", "status 403")
	if _, _, survey := s.near.Run(t, "backend", "set", "web-1", "--php", "unix:"+s.dir+"/fpm"); strings.Contains(survey, `.htaccess`) {
		t.Errorf("with a guard, backend set says %s", survey)
	}
	awaitOutage(false)
	s.awaitRuns(t, "closed", 0)
}

func expectLogin(t *testing.T, p *harness.POP, path string) {
	t.Helper()
	res, err := http.Get("http://ann:secret@" + p.Listen + path)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Errorf("%s at %s: the user gets %s", path, p.Node, res.Status)
	}
}

func TestHealthCheckNeedsNoGuard(t *testing.T) {
	s := startPHPSite(t)
	writeFiles(t, s.dir+"/1", map[string]string{"local/.htaccess": "Require local", "local/ping.php": phpScript})
	s.near.MustRun(t, "backend", "set", "web-1", "--health-check", "http path=/local/ping.php interval=1s")
	s.near.WaitFor(t, func() error {
		if journal, _ := os.ReadFile(s.dir + "/journal"); !strings.Contains(string(journal), "/local/ping.php") {
			return fmt.Errorf("no check has run the script:\n%s", journal)
		}
		return nil
	})
	for _, name := range []string{"X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip", "X-Request-Id", "Edgeproxy-Pop"} {
		s.run(t, "route set web / --request-header=-"+name)
	}
	s.expect(t, "GET /local/ping.php User-Agent:edgeproxy-health", "status 404")
}

func TestStatusNamesAnHtaccessThatIsNotObeyed(t *testing.T) {
	s := startPHPSite(t)
	awaitAdvice := func(want bool, pops ...*harness.POP) {
		t.Helper()
		for _, p := range pops {
			p.WaitFor(t, func() error {
				if advice := fmt.Sprint(p.Status(t).Advice); strings.Contains(advice, "docs/.htaccess:2") != want {
					return fmt.Errorf("want the file named: %t, got %s", want, advice)
				}
				return nil
			})
		}
	}
	writeFiles(t, s.dir+"/1", map[string]string{"docs/.htaccess": "RewriteEngine On\nRewriteRule ^old$ new"})
	awaitAdvice(false, s.near)
	expectResponse(t, s.far, "GET /docs/", "a manual")
	awaitAdvice(true, s.pops...)

	for _, step := range []struct {
		command   string
		hasAdvice bool
	}{
		{"route set web /docs --response-header A:1 --rate-limit 100/1s", true},
		{"route set web /docs/index.html --status 404", true},
		{"route set web /docs --status 404", false},
		{"route set web /old --to web --rewrite /docs/2019", true},
		{"route remove web /old", false},
		{"route remove web --all", true},
		{"route set web / --allow 192.0.2.0/24", false},
		{"route set web /docs/public --allow off", true},
	} {
		s.run(t, step.command+" --force")
		t.Log(step.command) // for a failure
		awaitAdvice(step.hasAdvice, s.near)
	}
	if err := os.Remove(s.dir + "/1/docs/.htaccess"); err != nil {
		t.Fatal(err)
	}
	awaitAdvice(false, s.pops...)
}

func TestOperatorAcceptsOrIgnoresAnHtaccess(t *testing.T) {
	s := startPHPSite(t)
	writeFiles(t, s.dir+"/1", map[string]string{"docs/.htaccess": "Deny from 203.0.113.9", "docs2/.htaccess": "Deny all", "docs2/a.txt": "text",
		"up/.htaccess": "Require valid-user"})
	adviceWith := func(setting, value, upStatus string) string {
		s.near.Stop(t)
		s.near.SetEnv(setting, value)
		s.near.Start(t)
		awaitResponse(t, s.near, "GET /docs/", "a manual")
		expectResponse(t, s.near, "GET /docs2/a.txt", "text")
		expectResponse(t, s.near, "GET /up/a.png", upStatus)
		return fmt.Sprint(s.near.Status(t).Advice)
	}
	advice := adviceWith("EDGEPROXY_PHP_HTACCESS_ACCEPTED", s.dir+"/current/docs", "status 404")
	if strings.Contains(advice, "docs/.htaccess") || !strings.Contains(advice, "docs2/.htaccess") {
		t.Errorf("with docs accepted, the advice is %s", advice)
	}
	if advice := adviceWith("EDGEPROXY_PHP_HTACCESS", "false", "status 200"); strings.Contains(advice, ".htaccess") {
		t.Errorf("with php_htaccess false, the advice is %s", advice)
	}
}
