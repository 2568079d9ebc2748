package backends

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// composeStage is a Docker engine of its own that runs the Compose file of a guide.
type composeStage struct {
	t              *testing.T
	host, dir, url string
}

// guideBlock returns the block of code in a guide that contains a text.
func guideBlock(t *testing.T, name, text string) string {
	page, err := os.ReadFile(filepath.Join(harness.RepoRoot, "docs/guides", name))
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("the guide has no block with %q: %v", text, err)
	return ""
}

// newComposeStage saves a Compose file and makes its images. It starts no container.
func newComposeStage(t *testing.T, file string) *composeStage {
	m, network := harness.NewNetMesh(t, 1)
	s := &composeStage{t: t, host: startEngine(t, m.POPs[0].Netns), dir: t.TempDir(), url: "http://" + network.Addr(0)}
	harness.BuildStatic(t, s.dir, "edgeproxy", "mock-backend")
	file = strings.Replace(file, `"/var/run/docker.sock:`, `"`+strings.TrimPrefix(s.host, "unix://")+":", 1)
	harness.Overwrite(t, s.dir+"/compose.yaml", []byte(file))
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(s.run("docker compose logs --tail 40; docker compose exec -T pop /edgeproxy backend list || true"))
		}
		s.run("docker ps -aq | xargs docker rm -f")
	})
	release := filepath.Join(harness.RepoRoot, "deploy/package")
	harness.MustRunTool(t, "cp", release+"/Dockerfile", release+"/data.tar", harness.RepoRoot+"/LICENSE", harness.RepoRoot+"/NOTICE", s.dir)
	s.run("docker build -q . -t " + regexp.MustCompile(`edgeproxy:\S+`).FindString(file))
	s.importApp("my-app", "-http", "-id", "version-one")
	return s
}

func startComposeStage(t *testing.T) *composeStage {
	// The POP's upstream DNS server does not exist. So the name of a stopped service fails, and is not denied.
	wait := harness.TimeLimit(t, 13*time.Second)
	settings := fmt.Sprintf("dns: 127.0.0.1\n    environment: { EDGEPROXY_BACKEND_WAIT_SECS: %.0f,", wait.Seconds())
	s := newComposeStage(t, strings.Replace(guideBlock(t, "docker.md", "services:"), "environment: {", settings, 1))
	s.run(`printf 'TOKEN=%s\nCOMPOSE_PROJECT_NAME=shop\n' "$(./edgeproxy keygen)" >.env && docker compose up -d --scale web=3`)
	harness.Eventually(t, harness.StartupTimeout, func() error { _, err := s.try("docker compose exec -T pop /edgeproxy healthcheck"); return err })
	s.run("docker compose exec -T pop /edgeproxy service add web --listen :8000 --mode tcp --http")
	return s
}

// importApp makes an image that runs mock-backend with some flags.
func (s *composeStage) importApp(image string, flags ...string) {
	s.run(`tar -c mock-backend | docker import -c 'ENTRYPOINT ["/mock-backend", "-port", "3000", "` + strings.Join(flags, `", "`) + `"]' - ` + image)
}

// try runs a script. Debian has Compose as a program of its own.
func (s *composeStage) try(script string) (string, error) {
	const compose = `docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }; `
	return harness.RunTool(5*time.Minute, "", "env", "-C", s.dir, "DOCKER_HOST="+s.host, "sh", "-c", compose+script)
}

func (s *composeStage) run(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// ask sends a request, and returns an error unless the answer contains a text.
func (s *composeStage) ask(method, want string) error { return s.askAt("8000", method, want) }

func (s *composeStage) askAt(port, method, want string) error {
	client := http.Client{Timeout: harness.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	request, _ := http.NewRequest(method, s.url+":"+port, nil) // the URL is valid
	answer, err := client.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if body, err := io.ReadAll(answer.Body); !strings.Contains(string(body), want) {
		return fmt.Errorf("want %s, got %s: %.200s, %v", want, answer.Status, body, err)
	}
	return nil
}

func (s *composeStage) expect(text string) {
	s.t.Helper()
	harness.Eventually(s.t, harness.StartupTimeout, func() error { return s.ask(http.MethodGet, text) })
}

// underLoad runs a script, during which no request may fail.
func (s *composeStage) underLoad(script string) {
	defer s.startClients(http.MethodPost, "Method Not Allowed")() // the response of the app; a POST is never repeated
	s.run(script)
}

// startClients sends requests until stop is called. Each response must contain a text.
func (s *composeStage) startClients(method, want string) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for pace := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-pace {
				if err := s.ask(method, want); err != nil {
					s.t.Error(err)
					return
				}
			}
		})
	}
	return func() {
		cancel()
		clients.Wait()
	}
}

// restartReplicas serves the app by its name, and stops it for 3 s. Each GET must wait for the app.
func (s *composeStage) restartReplicas(version string) {
	const pop = "docker compose exec -T pop /edgeproxy "
	s.run(pop + "backend add named --app named --addr web:3000 --spread --wait 60s && " + pop + "service set web --to named --affinity-ttl 0")
	defer s.run(pop + "service set web --to ''")
	containers := s.run("docker compose ps -q web | xargs")

	defer s.startClients(http.MethodGet, version)()
	s.run("docker stop " + containers + " && sleep 3 && docker start " + containers)
	s.expect(version)
}

// expectNoReplica waits until the POP has dropped the app's addresses, which Docker can give to other containers.
func (s *composeStage) expectNoReplica() {
	harness.Eventually(s.t, harness.WaitTimeout, func() error {
		if list := s.run("docker compose exec -T pop /edgeproxy backend list"); strings.Contains(list, "named@") {
			return fmt.Errorf("a stopped container is still a replica:\n%s", list)
		}
		return nil
	})
}

// releaseVersions runs the guide's script for a good version under load, and for one that passes its check but speaks no HTTP.
func (s *composeStage) releaseVersions() {
	app, script := guideBlock(s.t, "docker.md", "my-app:$VERSION"), guideBlock(s.t, "docker.md", "/edgeproxy deploy")
	expectOnlyV2 := func() {
		s.t.Helper()
		if got := s.run("docker ps -a -f label=edgeproxy.app=web --format '{{.Image}} {{.State}}'"); got+"\n" != strings.Repeat("my-app:v2 running\n", 3) {
			s.t.Fatalf("want three containers of v2, got:\n%s", got)
		}
		if err := s.ask(http.MethodGet, "version-two"); err != nil {
			s.t.Fatal(err)
		}
	}
	harness.Overwrite(s.t, s.dir+"/app.yaml", []byte(app))
	s.importApp("my-app:v2", "-http", "-id", "version-two")
	s.underLoad("set -- v2\n" + script)
	expectOnlyV2()

	harness.Overwrite(s.t, s.dir+"/app.yaml", []byte(strings.Replace(app, "http path=/health", "tcp", 1)))
	s.importApp("my-app:v3", "-tcp")
	stop := s.startClients(http.MethodPost, "") // any response will do
	out := s.run("exec 2>&1; (set -- v3\n" + script + `); echo "exit code $?"`)
	stop()
	harness.ExpectWords(s.t, out, "the release was taken back", "exit code 1")
	expectOnlyV2()
}

// TestDockerGuide runs the Compose file of the guide, restarts of the agent, the POP and replicas, and the release script.
// Then it tries the other kinds of network, and a POP that is not root.
func TestDockerGuide(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Docker, needs.Stopwatch, needs.Debian("docker-compose", "jq"))
	s := startComposeStage(t)
	s.expect("version-one")
	s.underLoad(`agent=$(docker compose ps -q agent)
		await() { until [ $(docker logs $agent 2>&1 | grep -c '"backend registered"') -ge $1 ]; do sleep 0.2; done; }
		await 3; docker kill -s HUP $agent; docker wait $agent; docker start $agent; await 6`)
	s.run("docker compose restart pop")
	s.expect("version-one")
	s.restartReplicas("version-one")
	s.releaseVersions()

	s.run("docker ps -q -f label=edgeproxy.app=web | xargs docker stop | xargs docker rm")
	s.expectNoReplica()
	network := s.run(`docker network ls --format '{{.Name}}' | grep _default`)
	const run = "docker run -d --name app -l edgeproxy.app=web -l edgeproxy.port=3000 "
	for name, script := range map[string]string{
		"host":   run + "--network host my-app -id in-host",
		"shared": "docker run -d --name vpn --network " + network + " my-app -port 1 && " + run + "--network container:vpn my-app -id in-shared",
		"later":  run + "my-app -id in-later && docker network connect " + network + " app",
	} {
		s.run(script)
		s.expect("in-" + name)
		s.run("docker rm -f app")
	}

	s.run(`docker run -d --name plain --network none --user 1234 -v plain:/data $(docker images -q edgeproxy) serve`)
	harness.Eventually(t, harness.StartupTimeout, func() error { _, err := s.try("docker exec plain /edgeproxy healthcheck"); return err })
}
