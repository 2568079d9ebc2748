package backends

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// lateApp stands for the guide's image. It listens a second after Docker has opened its port. The image has no shell,
// so the container borrows this machine's.
const lateApp = `-v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro app /usr/bin/sh -c 'sleep 1; exec /mock-backend -port 3000'`

// runSleepGuide runs the section "With Docker" of guides/sleep.md beside the POP home. A client of the POP far must start
// the container, and the agent must stop it again. engine is the DOCKER_HOST of home, and has the image app.
func runSleepGuide(t *testing.T, far, home *harness.POP, engine string) {
	farHost, _, _ := net.SplitHostPort(far.API) // the address is valid
	s := &composeStage{t: t, host: engine, dir: t.TempDir(), url: "http://" + farHost}
	forTest := strings.NewReplacer("my-model", lateApp, "--sleep-after 5m", "--sleep-after 1s --id model --pop "+home.API)
	create, agent, _ := strings.Cut(forTest.Replace(guideBlock(t, "sleep.md", "docker create")), "sudo edgeproxy")
	service := strings.Fields(harness.ReadSteps(t, "guides/sleep.md", "With systemd")[0].Command)

	far.MustRun(t, service[2:]...) // without "sudo edgeproxy"
	s.run(create)
	startIn(t, home.Netns, "env", "DOCKER_HOST="+engine, "EDGEPROXY_API_TOKEN="+home.Token, "sh", "-c", "exec "+harness.Binary+agent)
	far.WaitFor(t, func() error { return far.CheckState("model", "asleep") })

	// A POST is never repeated, so it fails if it reaches Docker's port before the app listens.
	if err := s.ask(http.MethodPost, "Method Not Allowed"); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if state := s.run("docker inspect -f '{{.State.Status}}' model"); state != "exited" {
			return fmt.Errorf("the container is %s", state)
		}
		return far.CheckState("model", "asleep")
	})
}
