//go:build slow

package machines

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestLintianFindsNoError(t *testing.T) {
	needs.Declare(t, needs.Variant, needs.Debian("lintian"))
	if out, err := harness.RunTool(5*time.Minute, "", "lintian", "--allow-root", "--fail-on", "error", builtPackages(t)[0]); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestPackages checks the package on two machines: install, init and join of a secured mesh,
// traffic, an upgrade under load, removal.
func TestPackages(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Systemd)
	eu, us, _ := startMachines(t)

	for _, m := range []*machine{eu, us} {
		if out := m.run("dpkg -i /mnt/edgeproxy_2.0.0_amd64.deb"); !strings.Contains(out, "edgeproxy init") {
			t.Errorf("the package does not say what comes next: %s", out)
		}
		if out, _ := m.try("systemctl is-active edgeproxy"); out != "inactive" {
			t.Errorf("before it is configured the service is %s", out)
		}
		m.run("grep -x tcp_bbr /usr/lib/modules-load.d/edgeproxy.conf")
	}
	token := regexp.MustCompile(`EPX2-\S+`).FindString(eu.run("edgeproxy init --region eu"))
	us.run("edgeproxy join --region us " + token)
	us.run("edgeproxy join --region us " + token) // as a playbook does
	eu.run("edgeproxy service add web --listen :8000")
	us.run("cd / && edgeproxy backend add web-eu --app web --region eu --addr " + eu.addr + ":3000 && edgeproxy backend add web-us --app web --region us --addr " + us.addr + ":3000")
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if out, _ := eu.try("edgeproxy status"); !strings.HasPrefix(out, "All is well: 2 backends up, 2 POPs.") {
			return fmt.Errorf("status says %.200s", out)
		}
		return nil
	})
	if out := eu.run("curl -s localhost:8000"); !strings.Contains(out, "web-eu1") {
		t.Errorf("a client at eu1 got %s", out)
	}

	t.Run("manual", func(t *testing.T) {
		// The pages that the program, the units and the settings name, and those that the index links to.
		const pages = `cd /usr/share/doc/edgeproxy
			grep -ahoE 'docs/[A-Za-z/-]+\.md' /usr/bin/edgeproxy /usr/lib/systemd/system/edgeproxy*.service /etc/edgeproxy/edgeproxy.yaml
			grep -oE '[A-Za-z./-]+\.md' docs/README.md | sed 's|^|docs/|'`
		named := strings.Fields(eu.run(pages))
		if len(named) < 50 {
			t.Errorf("found only the pages %q", named)
		}
		eu.run("cd /usr/share/doc/edgeproxy && ls -L troubleshooting.md deploy/prometheus/alerts.yaml " + strings.Join(named, " "))
	})

	t.Run("examples", func(t *testing.T) {
		// The files that the manual links to, and those that the manifests and the page on storage name.
		eu.run(`set -e; cd /usr/share/doc/edgeproxy
			linked=$(grep -rhoP '\]\((\.\./)*\K(deploy|sql)/[^)#]+' README.md docs)
			ls $linked deploy/kubernetes/base/pops.yaml deploy/kubernetes/regions/host-ports.yaml sql/create_routing_db.sql
			test ! -e deploy/kubernetes/check`)
	})

	t.Run("licences", func(t *testing.T) {
		eu.run("edgeproxy version --licenses | cmp - /usr/share/doc/edgeproxy/LICENSES.txt")
	})

	t.Run("private", func(t *testing.T) {
		if out, err := us.try("curl -s localhost:8080"); err == nil {
			t.Errorf("the default listener answers: %s", out)
		}
		if out, err := us.try("runuser -u nobody -- edgeproxy backend remove web-us 2>&1"); err == nil || !strings.Contains(out, "sudo") {
			t.Errorf("another user changes the mesh, or is not told of sudo: %s, %v", out, err)
		}
		us.run("systemctl reload edgeproxy && edgeproxy backend list | grep web-us")
	})

	t.Run("upgrade", func(t *testing.T) {
		const load = `until [ -e /tmp/done ]; do curl -s -m 30 localhost:8000 >/dev/null && curl -fs -m 30 localhost:8001 >/dev/null || echo failed; : >/tmp/asked; sleep 0.02; done`
		const agentPID = "systemctl show --property=MainPID --value edgeproxy-docker"
		us.startDockerAgent()
		oldAgent := us.run(agentPID)
		failed := make(chan string, 1)
		go func() { out, err := us.try(load); failed <- fmt.Sprint(out, err) }()
		us.run("until [ -e /tmp/asked ]; do sleep 0.1; done")
		us.run("dpkg -i /mnt/edgeproxy_2.0.1_amd64.deb && sleep 5 && touch /tmp/done") // clients go on while the old processes end
		if out := <-failed; out != "<nil>" {
			t.Errorf("clients failed: %s", out)
		}
		if out := us.run(`curl -s -H "Authorization: Bearer $(cat /etc/edgeproxy/api.token)" localhost:8180/api/v1/status`); !strings.Contains(out, `"version":"2.0.1"`) {
			t.Errorf("the old version still runs: %.300s", out)
		}
		us.run(`perl -e 'do "/etc/needrestart/conf.d/edgeproxy.conf"; %r = %{$nrconf{override_rc}}; exit !grep { "edgeproxy.service" =~ $_ && !$r{$_} } keys %r'`)
		if pid, log := us.run(agentPID), us.run("journalctl -u edgeproxy-docker -o cat"); pid == oldAgent || pid == "0" || strings.Contains(log, "unregistered") {
			t.Errorf("the agent was process %s and is %s, and has logged: %s", oldAgent, pid, log)
		}
	})

	t.Run("upgrade while a backend starts", func(t *testing.T) { upgradeDuringStart(t, us) })

	t.Run("a refused upgrade", func(t *testing.T) {
		out := us.run("cd /etc/edgeproxy && cp edgeproxy.yaml /root/ && echo '[' >>edgeproxy.yaml && " + afterInstall + " && cp /root/edgeproxy.yaml .")
		harness.ExpectWords(t, out, "upgrade failed", "OLD version still runs")
	})

	t.Run("a misspelt key", func(t *testing.T) {
		us.run("echo 'regoin: us' >>/etc/edgeproxy/edgeproxy.yaml && systemctl reload edgeproxy")
		us.waitFor("edgeproxy status | grep regoin")
		harness.ExpectWords(t, us.run("! edgeproxy check"), "regoin")
		us.run("sed -i /^regoin/d /etc/edgeproxy/edgeproxy.yaml && systemctl reload edgeproxy")
	})

	t.Run("a secret that only root can read", func(t *testing.T) {
		const file = "/etc/edgeproxy/cluster.key"
		us.run("edgeproxy check && chgrp root " + file)
		harness.ExpectWords(t, us.run("! edgeproxy check"), file, "user edgeproxy may not read it")
		us.run("chgrp edgeproxy " + file + " && edgeproxy check")
	})

	t.Run("files in the state directory", func(t *testing.T) {
		us.run("cp /etc/edgeproxy/edgeproxy.yaml /root/ && install -d -o edgeproxy /var/lib/edgeproxy/certs && ln -s /var/lib/edgeproxy/certs /srv/link")
		for _, dir := range []string{"/var/lib/edgeproxy/certs", "certs", "/srv/link"} {
			us.configure("cert_dir", dir)
			us.run("edgeproxy check")
		}
		us.run("systemctl restart edgeproxy && cp /root/edgeproxy.yaml /etc/edgeproxy/ && systemctl restart edgeproxy")
	})

	t.Run("flags in a drop-in", func(t *testing.T) {
		const dir = "/etc/systemd/system/edgeproxy.service.d"
		setFlags := func(flags string) {
			us.run("mkdir -p " + dir + ` && printf '[Service]\nExecStart=\nExecStart=/usr/bin/edgeproxy serve ` + flags + `\n' >` + dir + "/flags.conf && systemctl daemon-reload")
		}
		defer us.run("rm -r " + dir + " && systemctl daemon-reload")
		setFlags(`--app ""`)
		us.run("edgeproxy check")
		setFlags("--db /srv/routing.db")
		harness.ExpectWords(t, us.run("! edgeproxy check"), "/srv/routing.db", "user edgeproxy may not create it")
	})

	t.Run("restore beside a trial POP", func(t *testing.T) {
		const hint = "--db /var/lib/edgeproxy/routing.db"
		us.run("edgeproxy backup /tmp/copy.db && systemctl stop edgeproxy")
		harness.ExpectWords(t, us.run("! edgeproxy restore /tmp/copy.db 2>&1"), "is stopped", hint)
		for db, want := range map[string]string{"/tmp/absolute.db": "/tmp/absolute.db restored", "relative.db": "another directory"} {
			us.run("systemd-run --unit=trial --service-type=notify --working-directory=/tmp edgeproxy serve --region us --db " + db)
			out, _ := us.try("edgeproxy restore /tmp/copy.db 2>&1")
			harness.ExpectWords(t, out, want, hint)
			us.run("systemctl stop trial")
		}
		harness.ExpectWords(t, us.run("edgeproxy restore /tmp/copy.db "+hint+" 2>&1"), "the mesh keeps the changes")
		us.run("systemctl start edgeproxy")
		us.waitFor("edgeproxy healthcheck")
	})

	t.Run("the API moves", func(t *testing.T) {
		for _, addr := range []string{":8180", "127.0.0.1:8180", "127.0.0.1:8190", us.addr + ":8180"} {
			us.configure("api_addr", addr)
			us.run("edgeproxy pop upgrade && edgeproxy healthcheck --api " + addr)
		}
	})

	t.Run("a key file comes late", func(t *testing.T) {
		us.run("systemctl stop edgeproxy && mv /etc/edgeproxy/cluster.key /root/ && ! systemctl start edgeproxy")
		us.waitFor("test $(systemctl show --property=NRestarts --value edgeproxy) -gt 6")
		us.run("systemctl is-active edgeproxy | grep -x activating && mv /root/cluster.key /etc/edgeproxy/")
		us.waitFor("edgeproxy healthcheck")
	})

	t.Run("an address comes late", func(t *testing.T) {
		us.configure("api_addr", "198.51.100.9:8180")
		out, _ := us.try("systemctl stop edgeproxy; edgeproxy join --region us " + token + " 2>&1")
		harness.ExpectWords(t, out, "cannot assign requested address", "systemd tries again")
		harness.MustRunTool(t, "nsenter", "--net="+networkOf(t, us.id), "ip", "addr", "add", "198.51.100.9/32", "dev", "lo")
		us.waitFor("edgeproxy healthcheck")
	})

	t.Run("a unit of one's own", func(t *testing.T) {
		mustDocker(t, "cp", filepath.Join(harness.RepoRoot, "deploy/edgeproxy.service"), eu.id+":/etc/systemd/system/")
		if out := eu.run("dpkg -i /mnt/edgeproxy_2.0.1_amd64.deb"); !strings.Contains(out, "/etc/systemd/system/edgeproxy.service stays in use") {
			t.Errorf("the package does not name the unit: %s", out)
		}
		eu.run("test -e /etc/systemd/system/edgeproxy.service && systemctl is-active edgeproxy")
	})

	t.Run("remove and purge", func(t *testing.T) {
		us.run("systemctl is-active edgeproxy-agent@model")
		us.run("dpkg -r edgeproxy && test -s /etc/edgeproxy/cluster.key && test -s /var/lib/edgeproxy/routing.db")
		us.run("! systemctl is-active edgeproxy-agent@model")
		us.run("dpkg -i /mnt/edgeproxy_2.0.1_amd64.deb && systemctl enable --now edgeproxy && edgeproxy backend list | grep web-eu")
		us.run("rm /etc/edgeproxy/*.yaml; systemctl stop edgeproxy; dpkg -i /mnt/edgeproxy_2.0.1_amd64.deb")
		if out, err := us.try("edgeproxy init --region us 2>&1"); err == nil || strings.Contains(out, "serves") {
			t.Errorf("init takes the data of another mesh for its own: %s", out)
		}
		us.run("dpkg -P edgeproxy")
		if left := us.run(`find / -xdev \( -name '*edgeproxy*' -o -nouser -o -nogroup \) -not -path '/proc/*' -not -path '/root/*'`); left != "" {
			t.Errorf("purge leaves %s", left)
		}
	})

	t.Run("installed anew", func(t *testing.T) {
		us.run("dpkg -i /mnt/edgeproxy_2.0.1_amd64.deb")
		if out, err := us.try("edgeproxy join --region us " + token + " 2>&1"); err == nil || !strings.Contains(out, "pop forget us1") {
			t.Errorf("a POP without its key is let in, or does not say what helps: %s, %v", out, err)
		}
		eu.waitFor("edgeproxy pop forget us1")
		us.waitFor("edgeproxy join --region us " + token)
		us.run("edgeproxy healthcheck")
	})

	const staysOut = "systemctl is-failed edgeproxy && systemctl show --property=ExecMainStatus --value edgeproxy | grep -x "
	t.Run("a POP that has left stays out", func(t *testing.T) {
		us.run("edgeproxy pop leave && echo an-earlier-boot >/var/lib/edgeproxy/routing.db.left && ! systemctl restart edgeproxy")
		us.waitFor(staysOut + "4")
	})

	t.Run("a copy stays out", func(t *testing.T) {
		identity := eu.run("cd /var/lib/edgeproxy/ && tar cz routing.db.node routing.db.key | base64 -w0")
		us.configure("node_id", "eu1")
		us.run("cd /var/lib/edgeproxy/ && rm -r ./* && echo " + identity + " | base64 -d | tar xz && chown --reference=. ./*")
		us.run("systemctl start --no-block edgeproxy")
		us.waitFor(staysOut + "78")
		eu.run("edgeproxy healthcheck")
	})

	t.Run("restore before the first start", func(t *testing.T) {
		us.run("dpkg -P edgeproxy && dpkg -i /mnt/edgeproxy_2.0.1_amd64.deb && ! test -e /var/lib/edgeproxy")
		us.configure("region", "us")
		us.run("edgeproxy check && edgeproxy restore /tmp/copy.db --db /var/lib/edgeproxy/routing.db && edgeproxy check")
		us.run("systemctl start edgeproxy && edgeproxy backend set web-eu --weight 3 && edgeproxy check")
	})
}
