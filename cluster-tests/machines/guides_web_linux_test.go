//go:build slow

package machines

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// appendBlock appends the first block of a language on a page of the manual to a file of a machine.
func (s *guideStage) appendBlock(page, language, machine, file string) {
	s.machines[machine].run("cat >>" + file + " <<'END'\n" + harness.ReadBlock(s.t, page, language) + "END")
}

// installDjango starts a POP and PostgreSQL on eu, and gives eu and us a new project with the guide's settings and unit.
func (s *guideStage) installDjango() {
	s.setUpEU()
	s.machines["eu"].run("systemctl start postgresql")
	for _, name := range []string{"eu", "us"} {
		s.machines[name].run(`systemctl stop myapp && cd /srv && django-admin startproject shop && echo 'SECRET_KEY = "only for this test"' >>shop/shop/settings.py`)
		s.appendBlock("guides/web-app.md", "python", name, "/srv/shop/shop/settings.py")
		s.appendBlock("guides/web-app.md", "ini", name, "/etc/systemd/system/shop.service")
	}
}

// logInToDjango uses the admin with Chromium through each POP, and checks the limits that the guide sets.
func (s *guideStage) logInToDjango() {
	s.expect("the mesh", "ap", "sudo edgeproxy status", "All is well: 7 backends up, 3 POPs.")
	s.expect("a second directory", "us", "sudo mkdir /srv/media && sudo edgeproxy backend add media-us --app media --files /srv/media --wait 30s")
	s.expect("an upload at eu", "us", "curl -s https://example.com/media/1.jpg", "a photo")
	for name, m := range s.machines {
		s.t.Run(name, func(t *testing.T) {
			b := s.browse(t, m, "http://www.example.com/admin/auth/user/add/")
			b.WaitFor("document.readyState + ' ' + location.origin + location.pathname", "complete https://example.com/admin/login/")
			b.Eval("id_username.value = 'admin'; id_password.value = 'choose another'; document.querySelector('[type=submit]').click()")
			b.WaitFor("document.readyState + ' ' + document.querySelector('#content h1').innerText", "complete Add user")
			b.WaitFor("typeof django.jQuery + ' ' + getComputedStyle(header).backgroundColor", "function rgb(65, 118, 144)")
			const missing = `[...document.querySelectorAll('script[src], link[rel=stylesheet]')].map(e => e.src || e.href)
				.filter(url => performance.getEntriesByName(url)[0]?.responseStatus != 200).join()`
			b.WaitFor("'missing: ' + "+missing, "missing: ")
		})
		if out := m.run("ss -Hltn '( sport = :5432 or sport = :5000 )'"); len(harness.LinesWith(out, "127.0.0.1:"))+len(harness.LinesWith(out, "[::1]:")) != strings.Count(out, "LISTEN") {
			s.t.Errorf("the database has a public port on %s:\n%s", name, out)
		}
	}
	// With HTTP/2, curl ends its body early when it sees the status. That error can reset the stream before the answer's text.
	if out := s.machines["us"].run("head -c 11000000 /dev/zero | curl -s --http1.1 --data-binary @- https://example.com/admin/"); !strings.HasPrefix(out, "413") {
		s.t.Errorf("a body of 11 MB gets %.100s", out)
	}
}

// tryCanaryInBrowser begins another canary as the guide to canaries does, and reaches it through each POP by the guide's cookie.
func (s *guideStage) tryCanaryInBrowser() {
	const page, reachesCanary = "guides/canary.md", "document.readyState + ' ' + document.body.innerText.includes('Port: 3002')"
	s.run(harness.ReadSteps(s.t, page, "Try a new version yourself"))
	for _, name := range []string{"eu", "us"} {
		s.t.Run(name, func(t *testing.T) {
			b := s.browse(t, s.machines[name], "https://example.com/")
			b.WaitFor("document.body.innerText.includes('Port: ') + ' ' + "+reachesCanary, "true complete false")
			b.Eval(harness.ReadBlock(t, page, "js") + "; location.reload()")
			b.WaitFor(reachesCanary, "complete true")
		})
	}
}

// browse opens a page in Chromium, which reaches only one machine and trusts its certificate for example.com.
func (s *guideStage) browse(t *testing.T, m *machine, url string) *harness.Browser {
	conn, err := tls.Dial("tcp", m.addr+":443", &tls.Config{ServerName: "example.com", RootCAs: s.roots})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	key := sha256.Sum256(conn.ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo)
	defer enterNetwork(t, networkOf(t, m.id))() // other tests add networks to the host
	return harness.OpenBrowser(t, url, 1200, false, "--no-proxy-server", "--disable-background-networking",
		fmt.Sprintf("--host-resolver-rules=MAP example.com %s, MAP www.example.com %[1]s, MAP * ~NOTFOUND", m.addr),
		"--ignore-certificate-errors-spki-list="+base64.StdEncoding.EncodeToString(key[:]))
}

func TestWebAppGuideIsShort(t *testing.T) {
	commands := 0
	for _, section := range []string{"Make the database", "Start the app", "Publish it", "Add two machines"} {
		for _, step := range harness.ReadSteps(t, "guides/web-app.md", section) {
			commands += len(regexp.MustCompile(`\bedgeproxy `).FindAllString(step.Command, -1))
		}
	}
	if commands > 15 {
		t.Errorf("the guide takes %d commands, want at most 15", commands)
	}
}

// configureWebServers writes the guide's lines. A CGI script, and a stand-in for PHP, show the variable HTTPS.
func (s *guideStage) configureWebServers() {
	s.appendBlock("reference/nginx-apache.md", "nginx", "eu", "/etc/nginx/sites-enabled/shop")
	s.appendBlock("reference/nginx-apache.md", "apache", "eu", "/etc/apache2/sites-enabled/blog.conf")
	s.machines["eu"].run(`cd /var/www/html; mkdir dir private /run/php; touch index.php; echo secret >private/index.html
setsid python3 -c 'import os, socket
os.umask(0); s = socket.socket(socket.AF_UNIX); s.bind("/run/php/php-fpm.sock"); s.listen()
while c := s.accept()[0]:
	page = b"Content-Type: text/plain\n\nHTTPS=%d" % (b"HTTPSon" in c.recv(9999))
	c.send(bytes([1, 6, 0, 1, 0, len(page), 0, 0]) + page + bytes([1, 3, 0, 1, 0, 8, 0, 0]) + bytes(8)); c.close()' >/dev/null 2>&1 &`)
	s.machines["eu"].run(`a2enmod cgid; cd /usr/lib/cgi-bin
printf '#!/bin/sh\necho Content-Type: text/plain; echo; echo HTTPS=$HTTPS $REMOTE_ADDR' >env; chmod +x env`)
}

// checkWebServers checks the lines that the guide's commands do not show, and that the private paths need theirs.
func (s *guideStage) checkWebServers() {
	s.expect("nginx", "eu", "curl -k https://shop.example.com/index.php", "HTTPS=1")
	s.expect("nginx", "eu", "curl -ksw '%{redirect_url}' https://shop.example.com/dir", "https://shop.example.com/dir/")
	s.expect("Apache", "eu", "curl -ks https://www.example.com/cgi-bin/env", "HTTPS=on 203.0.113.10")
	s.expect("Apache", "eu", "curl -ksw '%{redirect_url}' https://www.example.com/dir", "https://www.example.com/dir/")
	s.expect("nginx", "eu", "sudo sed -i /real_ip/d /etc/nginx/sites-enabled/shop && sudo systemctl restart nginx")
	s.expect("Apache", "eu", "sudo sed -i /^RemoteIP/d /etc/apache2/sites-enabled/blog.conf && sudo systemctl restart apache2")
	s.expect("nginx without the lines", "eu", "curl -ks https://shop.example.com/private/", "secret")
	s.expect("Apache without the lines", "eu", "curl -ks https://www.example.com/server-status", "...Apache Server Status...")
}

// serveWithNginx sets up a POP without a service. nginx serves the site, and the POP has certbot's files.
func (s *guideStage) serveWithNginx() {
	s.runCertbot("eu")
	s.machines["eu"].run(`cd /etc/letsencrypt/live/example.com
echo "server { listen 443 ssl; ssl_certificate $PWD/fullchain.pem; ssl_certificate_key $PWD/privkey.pem;
	location / { proxy_pass http://127.0.0.1:3000; } }" >/etc/nginx/sites-enabled/site
systemctl enable --now nginx`)
	s.setUpEU()
	s.run(harness.ReadSteps(s.t, "reference/services.md", "certbot and acme.sh with the package"))
}

// removeCertbot does the last step of the move from nginx. The POP must then serve the ordered certificate, and redirect port 80.
func (s *guideStage) removeCertbot() {
	m := s.machines["eu"]
	m.run("rm /etc/edgeproxy/certs/*")
	harness.Eventually(s.t, harness.WaitTimeout, func() error {
		conn, err := tls.Dial("tcp", m.addr+":443", &tls.Config{ServerName: "example.com", RootCAs: s.roots})
		if err == nil {
			conn.Close()
		}
		return err
	})
	s.expect("port 80", "eu", "curl -sw '%{redirect_url}' http://example.com/a", "...https://example.com/a")
	s.expect("without certbot", "eu", "sudo edgeproxy status", "All is well: ...")
}
