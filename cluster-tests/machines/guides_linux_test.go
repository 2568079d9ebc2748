//go:build slow

package machines

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// guide says how the commands of a page are run. The zero value runs them on eu alone, with the site that the
// section "One command" of guides/https.md sets up.
type guide struct {
	fresh   bool                // the page begins with nothing installed
	prepare func(s *guideStage) // does what the page expects of its reader, before its first command
	check   func(s *guideStage) // shows what the commands of the page do not, after the last one
	image   string              // of the machines; "": needs.MachineImage
	section string              // the only one whose commands are run; "": all

	// A page about several machines sets one of these, and gets us and ap too.
	mesh     bool   // they join before the page, by the section "Start" of guides/first-mesh.md
	meshFrom string // they join in that way before this section of the page
	joins    bool   // the page has the commands by which they join

	pair bool // the page has only eu and us, and prepare lets them join
	ci   bool // the page has a further machine, ci, which runs a pipeline and no POP
}

// guides are the pages in docs that are not in docs/guides, or need more than the zero value.
var guides = map[string]guide{
	"guides/install.md":         {fresh: true},
	"guides/from-nginx.md":      {fresh: true, image: needs.WebMachineImage, prepare: (*guideStage).serveWithNginx, check: (*guideStage).removeCertbot},
	"guides/php.md":             {image: needs.WebMachineImage},
	"guides/git.md":             {prepare: func(s *guideStage) { s.startMock("eu", 3001) }},
	"guides/routes.md":          {prepare: func(s *guideStage) { s.startMock("eu", 4000) }},
	"reference/files.md":        {image: needs.WebMachineImage},
	"reference/nginx-apache.md": {image: needs.WebMachineImage, prepare: (*guideStage).configureWebServers, check: (*guideStage).checkWebServers},
	"reference/services.md":     {prepare: func(s *guideStage) { s.runCertbot("eu") }},

	"../README.md":         {joins: true, fresh: true, section: readmeSection, prepare: (*guideStage).exposeInTerminal, check: (*guideStage).checkReadme},
	"guides/first-mesh.md": {joins: true},
	"guides/web-app.md":    {joins: true, fresh: true, image: needs.WebMachineImage, prepare: (*guideStage).installDjango, check: (*guideStage).logInToDjango},
	"guides/canary.md":     {meshFrom: "Restart several machines in turn", prepare: (*guideStage).startNextVersions, check: (*guideStage).tryCanaryInBrowser},
	"guides/operate.md":    {meshFrom: "Take a machine out for an hour"},
	"guides/upgrade.md":    {meshFrom: "On several machines"},
	"guides/nat.md":        {mesh: true},
	"guides/nearest.md":    {mesh: true},
	"guides/postgresql.md": {mesh: true, prepare: (*guideStage).startPatroniAPI},
	"guides/sleep.md":      {pair: true, fresh: true, prepare: (*guideStage).prepareSleeper, check: (*guideStage).checkSleeper},
	"guides/wireguard.md":  {mesh: true},
	deployGuide: {meshFrom: "On several machines", ci: true, image: needs.WebMachineImage,
		prepare: (*guideStage).prepareDeploys, check: (*guideStage).checkDeploys},
}

// machineCount returns how many of guideMachines the page needs.
func (g guide) machineCount() int {
	if g.mesh || g.meshFrom != "" || g.joins {
		return len(guideMachines)
	}
	if g.pair {
		return 2
	}
	return 1
}

// steps returns the commands of the page before the section meshFrom, and the others.
func (g guide) steps(t *testing.T, page string) (first, inMesh []harness.GuideStep) {
	t.Helper()
	all := harness.ReadSteps(t, page, g.section)
	if g.meshFrom == "" {
		return all, nil
	}
	place := harness.ReadSteps(t, page, g.meshFrom)[0].Place
	i := slices.IndexFunc(all, func(step harness.GuideStep) bool { return step.Place == place })
	return all[:i], all[i:]
}

// guideMachines are the machines of the manual, with the addresses that it gives them.
var guideMachines = []struct{ name, addr string }{{"eu", "203.0.113.10"}, {"us", "198.51.100.7"}, {"ap", "192.0.2.44"}}

// TestGuides runs the commands in the console blocks of every page in docs/guides, and of the other
// guides, in order, as a user with sudo.
//
// The prompt names the machine: eu$, us$, ap$ or ci$; $ is eu. A command without output on the page must
// succeed at once. One with output is repeated until it succeeds and prints each of these lines, in which
// "..." and "…" match any text. An expose or a deploy is never repeated. Blocks of other languages, such as sh, are not run.
// A command must print no warning that the page does not show.
func TestGuides(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Systemd, needs.Debian("chromium", "jq", "sqlite3"))
	for page, g := range allGuides(t) {
		t.Run(strings.TrimSuffix(filepath.Base(page), ".md"), func(t *testing.T) {
			needs.Declare(t)
			s := newGuideStage(t, g)
			if !g.fresh {
				s.setUpEU()
				s.run(harness.ReadSteps(t, "guides/https.md", "One command"))
			}
			if g.mesh {
				s.growMesh()
			}
			if g.prepare != nil {
				g.prepare(s)
			}
			first, inMesh := g.steps(t, page)
			s.run(first)
			if inMesh != nil {
				s.growMesh()
				s.run(inMesh)
			}
			if g.check != nil {
				g.check(s)
			}
		})
	}
}

// TestGuidesHaveCommands: each guide has commands, and TestGuides can read them.
func TestGuidesHaveCommands(t *testing.T) {
	for page, g := range allGuides(t) {
		g.steps(t, page)
	}
}

func allGuides(t *testing.T) map[string]guide {
	t.Helper()
	all := maps.Clone(guides)
	files, _ := filepath.Glob(filepath.Join(harness.RepoRoot, "docs/guides/*.md")) // the pattern is valid
	for _, file := range files {
		page := "guides/" + filepath.Base(file)
		all[page] = guides[page]
	}
	delete(all, "guides/scale-out.md")  // it needs a Docker engine of its own: see TestScaleOutGuide in ../backends
	delete(all, "guides/kubernetes.md") // see TestKubernetes in ../networks
	delete(all, "guides/workers.md")    // see TestWorkersGuide in ../webapps
	delete(all, "guides/logins.md")     // see TestLoginsGuide in ../webapps
	delete(all, "guides/rooms.md")      // see TestRoomsGuide in ../webapps

	delete(all, "guides/custom-domains.md") // see TestCustomDomainsGuide in ../webapps
	return all
}

// guideStage is what the manual takes for granted: one to three machines, each with the packages and an app at
// 127.0.0.1:3000, a certificate authority, and names below example.com that resolve to the POPs.
// On a machine, they resolve to that machine.
type guideStage struct {
	t        *testing.T
	machines map[string]*machine
	addrs    *strings.Replacer // from the addresses in the manual to the real ones
	roots    *x509.CertPool    // of the certificate authority
	token    string            // the last join token that a command has printed
	gateway  string            // this machine's address in the network of the others

	mu     sync.Mutex
	proofs map[string][]string // the TXT records at the DNS provider, by name
	inDNS  []netip.Addr        // what the authority finds: eu, and the machines that have joined
}

func newGuideStage(t *testing.T, g guide) *guideStage {
	t.Helper()
	network, gateway := createNetwork(t)
	s := &guideStage{t: t, machines: map[string]*machine{}, gateway: gateway, proofs: map[string][]string{}}
	var replacements []string
	for _, m := range guideMachines[:g.machineCount()] {
		s.machines[m.name] = startMachine(t, cmp.Or(g.image, needs.MachineImage), network, m.name)
		replacements = append(replacements, m.addr, s.machines[m.name].addr)
	}
	if g.ci {
		s.machines["ci"] = startMachine(t, needs.MachineImage, network, "ci")
	}
	s.addrs = strings.NewReplacer(replacements...)
	s.addToDNS(s.machines["eu"])
	ca := &harness.CertAuthority{A: s.resolve, TXT: s.proofsOf}
	ca.StartFor(t, gateway, 80, 443)
	s.roots = ca.Roots
	serverRoot, err := os.ReadFile(ca.CAFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range s.machines {
		m.run(fmt.Sprintf(prepareGuideMachine, ca.Directory, serverRoot, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Root.Raw}), m.addr))
	}
	return s
}

func (s *guideStage) addToDNS(m *machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inDNS = append(s.inDNS, netip.MustParseAddr(m.addr))
}

func (s *guideStage) resolve(string) []netip.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inDNS
}

// prepareGuideMachine is a script that takes the authority's directory, the root certificates of its server
// and of what it issues, and the machine's address. To save time, dpkg skips fsync and the manual.
const prepareGuideMachine = `set -e
useradd --create-home reader
echo 'reader ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/reader
ln -s /mnt/*.deb /home/reader
printf 'force-unsafe-io\npath-exclude=/usr/share/man/*\npath-exclude=/usr/share/doc/*\n' >/etc/dpkg/dpkg.cfg.d/fast
mkdir -p /etc/systemd/system/edgeproxy.service.d /etc/ssl/certs
printf '[Service]\nEnvironment=EDGEPROXY_ACME_DIRECTORY=%s EDGEPROXY_ACME_CA=/etc/ssl/acme.pem\n' >/etc/systemd/system/edgeproxy.service.d/acme.conf
echo '%s' >/etc/ssl/acme.pem
echo '%s' >/etc/ssl/certs/ca-certificates.crt
echo '%s example.com www.example.com shop.example.com' >>/etc/hosts
systemd-run --quiet --unit myapp /mnt/mock-backend -id web-$(hostname) -region x -addr 127.0.0.1 -port 3000`

const installPackage = "sudo dpkg -i edgeproxy_2.0.0_amd64.deb"

// installPackages installs the package on each machine.
func (s *guideStage) installPackages() {
	for name := range s.machines {
		s.expect("the package", name, installPackage)
	}
}

// setUpEU does what a script does before its first expose. exposeInTerminal answers the questions instead.
func (s *guideStage) setUpEU() {
	s.expect("the package", "eu", installPackage)
	s.expect("the first POP", "eu", "sudo edgeproxy init --region eu --public-addr 203.0.113.10")
}

// growMesh lets us and ap join eu.
func (s *guideStage) growMesh() { s.run(harness.ReadSteps(s.t, "guides/first-mesh.md", "Start")) }

// startMock starts one more app at a port of 127.0.0.1.
func (s *guideStage) startMock(machine string, port int) {
	s.machines[machine].startListener(port, fmt.Sprint("/mnt/mock-backend -addr 127.0.0.1 -port ", port))
}

// startNextVersions starts a canary and a fallback.
func (s *guideStage) startNextVersions() {
	// On a busy machine, the restart of the app can take longer than the default.
	s.machines["eu"].run("echo 'backend_wait_secs: 30' >>/etc/edgeproxy/edgeproxy.yaml && systemctl reload edgeproxy")
	for _, port := range []int{3002, 3003} {
		s.startMock("eu", port)
	}
}

// startPatroniAPI lets eu pass the check for a primary. TestPolicyPatroni has the real servers.
func (s *guideStage) startPatroniAPI() {
	const answer = `read method path version; sed -n "/^.$/q"; [ $path = /primary ] && code=200 || code=503; printf "HTTP/1.0 $code X\r\n\r\n"`
	s.machines["eu"].startListener(8008, `systemd-socket-activate --listen 8008 --accept --inetd sh -c '`+answer+`'`)
}

// runCertbot leaves the files of certbot on a machine, with its permissions. The machine trusts their authority.
func (s *guideStage) runCertbot(machine string) {
	m, dir, ca := s.machines[machine], s.t.TempDir(), harness.NewCA(s.t)
	ca.Issue(s.t, "example.com").Install(s.t, dir+"/site")
	mustDocker(s.t, "cp", dir, m.id+":/root/issued")
	m.run(fmt.Sprintf("echo '%s' >>/etc/ssl/certs/ca-certificates.crt", ca.PEM))
	m.run(`set -e; mkdir -p /etc/letsencrypt/renewal-hooks/deploy; cd /etc/letsencrypt; umask 077
mkdir -p archive/example.com live/example.com
cp /root/issued/site.crt archive/example.com/fullchain1.pem
cp /root/issued/site.key archive/example.com/privkey1.pem
for name in fullchain privkey; do ln -s ../../archive/example.com/${name}1.pem live/example.com/$name.pem; done`)
}

// expect runs a command that is on no page.
func (s *guideStage) expect(place, machine, command string, output ...string) {
	s.t.Helper()
	s.run([]harness.GuideStep{{Place: place, Machine: machine, Command: command, Output: output}})
}

func (s *guideStage) run(steps []harness.GuideStep) {
	s.t.Helper()
	for _, step := range steps {
		s.t.Logf("%s: %s$ %s", step.Place, step.Machine, step.Command)
		err := s.try(step)
		if err != nil && len(step.Output) > 0 && !waitsByItself.MatchString(step.Command) {
			err = harness.WaitFor(time.Minute, func() error { return s.try(step) })
		}
		if err != nil {
			s.t.Fatalf("%s: %v", step.Place, err)
		}
		if strings.Contains(step.Command, "edgeproxy join") {
			s.addToDNS(s.machines[step.Machine])
		}
	}
}

var (
	joinToken     = regexp.MustCompile(`EPX\d-\S+`)
	waitsByItself = regexp.MustCompile(`edgeproxy expose|edgeproxy deploy|deploy\.sh`)
)

// try runs a command once, and compares what it prints with the page.
func (s *guideStage) try(step harness.GuideStep) error {
	m := s.machines[step.Machine]
	if m == nil {
		return fmt.Errorf("there is no machine %q", step.Machine)
	}
	command := joinToken.ReplaceAllLiteralString(s.addrs.Replace(step.Command), s.token)
	args := []string{"docker", "exec", "--user", "reader", "--workdir", "/home/reader"}
	if step.Machine == "ci" {
		args = append(args, "--env", "EDGEPROXY_API_TOKEN="+s.ciToken())
	}
	out, err := harness.RunTool(3*time.Minute, "", append(args, m.id, "bash", "-o", "pipefail", "-c", "exec 2>&1; "+command)...)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	s.token = cmp.Or(joinToken.FindString(out), s.token)
	step.Output = slices.Clone(step.Output)
	for i, line := range step.Output {
		step.Output[i] = s.addrs.Replace(line)
	}
	isOnAPage := strings.HasPrefix(step.Place, "docs/")
	if err := step.CheckWarnings(out); err != nil && isOnAPage {
		s.t.Fatal(err)
	}
	return harness.CheckOutput(out, step.Output)
}
