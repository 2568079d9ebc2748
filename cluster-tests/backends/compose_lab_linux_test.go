package backends

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestComposeLab runs that section of the README with a Docker engine of its own. TestLabVariant also plays the scenarios in the lab.
func TestComposeLab(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.CPU, needs.Root, needs.Docker, needs.Debian("docker-compose", "procps"))
	l := newComposeLab(t)
	l.runFromREADME("docker compose up")
	l.run("nsenter --net=/run/netns/" + l.netns + " sysctl -w net.ipv4.ip_forward=0") // this engine has no firewall that keeps its networks apart
	l.token = l.run(`cat "$(docker volume inspect -f '{{.Mountpoint}}' lab_keys)/api.token"`)
	for _, region := range labRegions {
		l.expectBackendsUp(region, "myapp", 9)
		l.expectWeb(region, 3)
	}

	l.runFromREADME("deploy/lab.sh scale")
	for _, region := range labRegions {
		l.expectWeb(region, 12)
	}

	l.runFromREADME("deploy/lab.sh cut")
	l.expectWeb("sa", 2)
	l.expectWeb("us", 10)

	l.runFromREADME("deploy/lab.sh heal")
	for _, region := range labRegions {
		l.expectWeb(region, 12)
	}
}

// labRegions are in the order of their published ports.
var labRegions = []string{"sa", "us", "eu"}

// The published ports of the first region.
const labWebPort, labAPIPort = 8000, 8180

// composeLab is a copy of the repository's Compose file, with the image that it would build.
type composeLab struct {
	*composeStage
	netns, addr string // of the engine
	token       string // for the API of its POPs
}

func newComposeLab(t *testing.T) *composeLab {
	m, network := harness.PlanNetMesh(t, 1) // only for the namespace
	l := &composeLab{netns: m.POPs[0].Netns, addr: network.Addr(0)}
	l.composeStage = &composeStage{t: t, host: startEngine(t, l.netns), dir: t.TempDir(), url: "http://" + l.addr}
	harness.MustRunTool(t, "cp", "-r", filepath.Join(harness.RepoRoot, "docker-compose.yaml"), filepath.Join(harness.RepoRoot, "deploy"), l.dir)
	const settings = "COMPOSE_PROJECT_NAME=lab\nEDGEPROXY_LAB_ADDR=%s\nEDGEPROXY_LAB_SOCKET=%s\n"
	harness.Overwrite(t, l.dir+"/.env", fmt.Appendf(nil, settings, l.addr, strings.TrimPrefix(l.host, "unix://")))
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(l.run("docker compose logs --tail 20"))
		}
		l.run("docker ps -aq | xargs -r docker rm -f")
	})
	image := t.TempDir()
	harness.BuildStatic(t, image, "edgeproxy", "mock-backend")
	l.run("cp deploy/package/data.tar " + image + " && docker build -q -t edgeproxy:lab -f deploy/prebuilt.Dockerfile " + image)
	return l
}

// runFromREADME runs the command of the README that begins with these words. It builds no image, which would need a registry.
func (l *composeLab) runFromREADME(words string) {
	l.t.Helper()
	for _, step := range harness.ReadSteps(l.t, "../README.md", "The Compose lab") {
		if strings.HasPrefix(step.Command, words) {
			l.run(strings.Replace(step.Command, "--build", "--no-build", 1))
			return
		}
	}
	l.t.Fatalf("the README has no command that begins with %q", words)
}

// expectWeb waits until the POP of a region has so many containers of web up, and serves from that of its own region.
func (l *composeLab) expectWeb(region string, containers int) {
	l.t.Helper()
	l.expectBackendsUp(region, "web", containers)
	port := fmt.Sprint(labWebPort + slices.Index(labRegions, region))
	harness.Eventually(l.t, harness.WaitTimeout, func() error { return l.askAt(port, http.MethodGet, "Backend: web-"+region) })
}

func (l *composeLab) expectBackendsUp(region, app string, want int) {
	l.t.Helper()
	p := &harness.POP{Token: l.token}
	p.API = fmt.Sprint(l.addr, ":", labAPIPort+slices.Index(labRegions, region))
	harness.Eventually(l.t, 2*harness.StartupTimeout, func() error {
		list, err := harness.GetJSON[api.BackendList](p, "backends?app="+app)
		if err != nil {
			return err
		}
		up := slices.DeleteFunc(list.Backends, func(b api.Backend) bool { return b.State != "up" })
		if len(up) != want {
			return fmt.Errorf("%s has %d backends of %s up, want %d", region, len(up), app, want)
		}
		return nil
	})
}
