//go:build slow

package webapps

import (
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const (
	domainsGuide = "guides/custom-domains.md"
	newDomain    = "shop.example.org" // gets its certificate from a POP
	movedDomain  = "old.example.net"  // has its certificate from Caddy
)

// TestCustomDomainsGuide follows the guide with Django, Unbound, Pebble and two POPs. Caddy has served one domain before them.
func TestCustomDomainsGuide(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("caddy", "curl", "gunicorn", "iproute2", "python3-django", "unbound"))
	s := newSaaS(t)
	all := harness.ReadSteps(t, domainsGuide, "")
	first, last := harness.ReadSteps(t, domainsGuide, "Let the app answer"), harness.ReadSteps(t, domainsGuide, "Turn it off")

	s.writeProject()
	s.follow(first)
	harness.StartServer(t, s.shell(0, "exec gunicorn --bind 127.0.0.1:3000 shop.wsgi"))
	fromCaddy := s.serveWithCaddy()
	s.mesh.Start(t)
	s.follow(harness.ReadSteps(t, "guides/https.md", "One command"))
	ordersBefore := s.ca.Orders.Load()

	s.follow(all[len(first) : len(all)-len(last)])
	if eu, us := s.serialAt(0, newDomain), s.serialAt(1, newDomain); eu != us {
		t.Errorf("the POPs serve the certificates %s and %s for %s", eu, us, newDomain)
	}
	if got := s.serialAt(0, movedDomain); got != fromCaddy {
		t.Errorf("eu serves the certificate %s for %s, want Caddy's %s", got, movedDomain, fromCaddy)
	}
	if orders := s.ca.Orders.Load() - ordersBefore; orders != 1 {
		t.Errorf("the POPs have ordered %d certificates for custom domains, want 1", orders)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if warnings := s.mesh.POPs[0].Status(t).Warnings; len(warnings) > 0 {
			return fmt.Errorf("the guide leaves warnings: %v", warnings)
		}
		return nil
	})

	s.follow(last[:1])
	s.serialAt(0, newDomain)
	s.follow(last[1:])
	if _, err := s.ca.CertSerial(s.network.Addr(0)+":443", newDomain); err == nil {
		t.Errorf("%s still works without the host *", newDomain)
	}
}

// saas is the machines eu and us, with a CA and a resolver. The app and the reader are at eu.
type saas struct {
	t       *testing.T
	mesh    *harness.Mesh
	network *harness.Network
	ca      harness.CertAuthority
	dir     string // has the Django project, and the files of the other programs
}

// newSaaS starts the resolver and the CA, and no POP yet.
func newSaaS(t *testing.T) *saas {
	s := &saas{t: t, dir: t.TempDir()}
	s.mesh, s.network = harness.PlanNetMesh(t, 2, harness.LongConnectTimeout)
	s.ca.Start(t, s.network.HostAddr(), 80, 443, s.startResolver())
	s.write("roots.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.ca.Root.Raw})))
	for i, name := range []string{"eu", "us"} {
		p := s.mesh.POPs[i]
		p.SetEnv("EDGEPROXY_NODE_ID", name)
		p.SetEnv("EDGEPROXY_CERT_DIR", t.TempDir())
		harness.UseOnlyHostsFile(t, p)
		s.ca.Configure(p)
	}
	return s
}

// startResolver starts Unbound at us, with a root zone that has the guide's record. It returns the resolver's address.
func (s *saas) startResolver() string {
	eu, us := s.network.Addr(0), s.network.Addr(1)
	s.write("resolv.conf", "nameserver "+us+"\n")
	s.write("root.zone", fmt.Sprintf(`$TTL 60
. SOA example.com. admin.example.com. 1 60 60 60 60
. NS example.com.
example.com. A %[1]s
example.com. A %[2]s
other.example.org. CNAME example.com.
%[3]s. A %[1]s
%[4]s`, eu, us, movedDomain, harness.ReadBlock(s.t, domainsGuide, "zone")))
	s.write("unbound.conf", fmt.Sprintf(`server:
	interface: %s
	access-control: 0.0.0.0/0 allow
	username: ""
	chroot: ""
	directory: %q
	pidfile: ""
	use-syslog: no
	module-config: "iterator"
auth-zone:
	name: "."
	zonefile: "root.zone"
	for-downstream: no
`, us, s.dir))
	harness.StartServer(s.t, s.shell(1, "exec unbound -d -c unbound.conf"))
	addr := net.JoinHostPort(us, "53")
	harness.WaitForListener(s.t, addr)
	return addr
}

// pythonBlock matches a block of the guide, whose first line names its file.
var pythonBlock = regexp.MustCompile("(?s)```python\n# (\\S+)\n(.*?)```")

// writeProject makes the Django project, and adds the guide's blocks to its files.
func (s *saas) writeProject() {
	mustRun(s.t, s.shell(0, "django-admin startproject shop . && python3 manage.py startapp domains"))
	for _, block := range pythonBlock.FindAllStringSubmatch(harness.RepoFile(s.t, "docs/"+domainsGuide), -1) {
		s.write(block[1], block[2])
	}
	s.write("shop/settings.py", "DEBUG = False\nOWN_HOSTS += ['127.0.0.1']\n") // Caddy asks at that address
}

// serveWithCaddy lets Caddy get a certificate on demand, by the guide's handler. It stops Caddy, and returns the certificate's serial number.
func (s *saas) serveWithCaddy() string {
	mustRun(s.t, s.shell(0, `python3 manage.py shell -c 'from domains.models import Domain; Domain.objects.create(name="`+movedDomain+`", customer="Carla")'`))
	s.write("Caddyfile", fmt.Sprintf(`{
	admin off
	acme_ca %s
	acme_ca_root %s
	on_demand_tls {
		ask http://127.0.0.1:3000/domains/allow
	}
}
https:// {
	tls {
		on_demand
	}
}
`, s.ca.Directory, s.ca.CAFile))
	caddy := s.shell(0, "exec caddy run")
	log := harness.StartServer(s.t, caddy)
	serial := s.serialAt(0, movedDomain)
	if err := caddy.Process.Signal(syscall.SIGTERM); err != nil {
		s.t.Fatal(err)
	}
	harness.Eventually(s.t, harness.WaitTimeout, func() error { return log.CheckLine("shutdown complete") })
	return serial
}

// write appends text to a file in dir.
func (s *saas) write(name, text string) {
	path := filepath.Join(s.dir, name)
	old, _ := os.ReadFile(path) // most are new
	harness.Overwrite(s.t, path, append(old, text...))
}

// shell returns a command on the machine of a POP. It uses the resolver, and trusts the CA.
func (s *saas) shell(pop int, command string) *exec.Cmd {
	p := s.mesh.POPs[pop]
	cmd := exec.Command("ip", "netns", "exec", p.Netns, "unshare", "--mount", "sh", "-ec", "mount --bind resolv.conf /etc/resolv.conf; "+command)
	cmd.Dir = s.dir
	cmd.Env = append(slices.Clone(p.Env), "HOME="+s.dir, "SSL_CERT_FILE="+s.dir+"/roots.pem", "PATH="+filepath.Dir(python)+":"+os.Getenv("PATH"))
	return cmd
}

// follow runs steps at eu. It repeats one until it has the guide's output. A command must fail if, and only if, the guide shows an error.
func (s *saas) follow(steps []harness.GuideStep) {
	local := strings.NewReplacer("sudo edgeproxy", harness.Binary, "sudo ", "", "-R edgeproxy", "-R nobody", "localhost:8180", s.network.Addr(1)+":8180",
		"/var/lib/caddy", s.dir, "acme-v02.api.letsencrypt.org-directory", "*", "/etc/edgeproxy/certs", s.mesh.POPs[0].Setting("EDGEPROXY_CERT_DIR"))
	for _, step := range steps {
		s.t.Logf("%s: %s", step.Place, step.Command)
		run := func() error {
			out, err := s.shell(0, local.Replace(step.Command)).CombinedOutput()
			expectShownWarnings(s.t, step, string(out))
			if hasFailed := err != nil; hasFailed != slices.ContainsFunc(step.Output, isErrorLine) {
				return fmt.Errorf("%s has ended with %v:\n%s", step.Place, err, out)
			}
			return harness.CheckOutput(string(out), step.Output)
		}
		if len(step.Output) > 0 {
			harness.Eventually(s.t, harness.WaitTimeout, run)
		} else if err := run(); err != nil {
			s.t.Fatal(err)
		}
	}
}

func isErrorLine(line string) bool {
	isOfProgram := strings.HasPrefix(line, "curl: ") || strings.HasPrefix(line, "edgeproxy: ")
	return isOfProgram && !strings.Contains(line, "warning: ")
}

// serialAt waits until a machine serves a valid certificate for a name, and returns its serial number.
func (s *saas) serialAt(pop int, name string) (serial string) {
	harness.Eventually(s.t, harness.WaitTimeout, func() (err error) {
		serial, err = s.ca.CertSerial(s.network.Addr(pop)+":443", name)
		return err
	})
	return serial
}
