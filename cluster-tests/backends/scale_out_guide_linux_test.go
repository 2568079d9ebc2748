package backends

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// expectOneMesh waits until this many POPs run, serve the app, and have the keys of exactly so many POPs. It returns their containers.
func (s *composeStage) expectOneMesh(size int) []string {
	s.t.Helper()
	containers := strings.Fields(s.run("docker compose ps -q base pop"))
	if len(containers) != size {
		s.t.Fatalf("%d POPs run, want %d", len(containers), size)
	}
	for _, id := range containers {
		port := s.portOf(id)
		harness.Eventually(s.t, harness.StartupTimeout, func() error {
			out, err := s.try("docker exec " + id + ` /edgeproxy query "SELECT count(*) || ' POPs' AS size FROM pop_keys"`)
			if !strings.Contains(out, fmt.Sprint(size, " POPs")) {
				return fmt.Errorf("want %d POPs, got %s, %v", size, out, err)
			}
			return s.askAt(port, http.MethodGet, "version-one")
		})
	}
	return containers
}

// portOf returns the published port of a POP's container.
func (s *composeStage) portOf(container string) string {
	return s.run("docker port " + container + " 8000 | sed -n '1s/.*://p'")
}

// expectAt waits until a POP's container responds with a text.
func (s *composeStage) expectAt(container, text string) {
	s.t.Helper()
	port := s.portOf(container)
	harness.Eventually(s.t, harness.StartupTimeout, func() error { return s.askAt(port, http.MethodGet, text) })
}

const atBase = "docker compose exec -T base /edgeproxy "

func (s *composeStage) scaleOutBlock(text string) string {
	return "set -e\n" + guideBlock(s.t, "scale-out.md", text)
}

// scaleAppUnderLoad takes the app from 1 to 10 to 3 replicas, while a new POP replaces an ephemeral one.
func (s *composeStage) scaleAppUnderLoad() {
	ephemeral := strings.Fields(s.run("docker compose ps -q pop"))
	load := newReplicaLoad(s)
	defer load.startAt(s.run("docker compose ps -q base"))()
	defer load.startAt(ephemeral[1])()
	leaveOldPOP := load.startAt(ephemeral[0])
	defer leaveOldPOP()
	load.expectReplicas(1)

	s.run("docker compose up -d --no-recreate --scale pop=3 pop")
	s.run(s.scaleOutBlock("--scale web=10"))
	newPOP := s.run("docker compose ps -q pop | grep -v -e " + strings.Join(ephemeral, " -e "))
	s.expectAt(newPOP, "version-one")
	defer load.startAt(newPOP)()
	load.expectReplicas(10)

	leaveOldPOP() // as a load balancer does
	s.run("docker stop " + ephemeral[0] + " & docker compose up -d --no-recreate --scale web=3 web && wait $! && docker rm " + ephemeral[0])
	load.expectReplicas(3)
}

// addSecondRegion starts a POP in a network in which the name web has another address, and drains the app in eu.
func (s *composeStage) addSecondRegion() {
	base := s.run("docker compose ps -q base")
	seed := s.run("docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' " + base)
	s.run(s.scaleOutBlock("--pop region:eu"))
	s.run(`set -e; . ./.env
		docker network create us
		docker run -d --network us --network-alias web my-app -id in-us
		docker run -d --network us --name us -p 8000 -e EDGEPROXY_CLUSTER_KEY=$KEY edgeproxy:local serve --region us --ephemeral on --join ` + seed)
	s.expectAt("us", "version-one")
	s.run(s.scaleOutBlock("--pop region:us"))
	s.run(atBase + "backend drain web")
	s.expectAt(base, "in-us")
}

// TestScaleOutGuide runs all commands of the guide, and that of the README.
func TestScaleOutGuide(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Root, needs.Docker, needs.Debian("docker-compose"))
	s := newComposeStage(t, guideBlock(t, "scale-out.md", "services:"))
	block := s.scaleOutBlock
	s.run(block("keygen"))
	s.expectOneMesh(3)
	s.run(guideBlock(t, "../../README.md", "--scale pop=7"))
	s.expectOneMesh(8)
	s.run(block("--scale pop=7")) // the same command
	s.run(block("--no-recreate --scale pop=2"))
	s.expectOneMesh(3)
	s.scaleAppUnderLoad()
	old := s.expectOneMesh(3)

	s.run("sed -i 's/EDGEPROXY_REGION: eu/&, EDGEPROXY_DRAIN_SECS: 20/' compose.yaml")
	s.run(block("ready()"))
	for _, id := range s.expectOneMesh(3) {
		if slices.Contains(old, id) {
			t.Errorf("the update has not replaced the container %s", id)
		}
	}
	s.run(atBase + "backend enable web --wait 30s") // waits for no former POP
	s.run(block("backup") + "grep -q backends/web/spread $file")

	s.run("docker compose rm -sf pop") // only the POP with the disk has the rows now
	s.expectOneMesh(1)
	s.run("docker compose rm -sf base && docker compose up -d --scale pop=1")
	s.expectOneMesh(2)
	s.addSecondRegion()
}
