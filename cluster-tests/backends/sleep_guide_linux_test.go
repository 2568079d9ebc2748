package backends

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// lateApp stands for the guide's image. It listens a second after Docker has opened its port. The image has no shell,
// so the container borrows this machine's.
const lateApp = `-v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro app /usr/bin/sh -c 'sleep 1; exec /mock-backend -port 3000'`

// addGuideService adds the service of guides/sleep.md.
func addGuideService(t *testing.T, p *harness.POP) {
	service := strings.Fields(harness.ReadSteps(t, "guides/sleep.md", "With systemd")[0].Command)
	p.MustRun(t, service[2:]...) // without "sudo edgeproxy"
}

// splitAtAgent returns the commands of a block before its agent, and the agent's flags.
func splitAtAgent(block string) (before, flags string) {
	before, flags, _ = strings.Cut(block, "sudo edgeproxy agent")
	return before, strings.TrimSpace(flags)
}

// startGuideAgent runs an agent on the machine of a POP. The shell reads its flags.
func startGuideAgent(t *testing.T, p *harness.POP, flags string, env ...string) {
	agent := fmt.Sprintf("exec %s agent %s --pop %s", harness.Binary, flags, p.API)
	startIn(t, p.Netns, slices.Concat([]string{"env", "EDGEPROXY_API_TOKEN=" + p.Token}, env, []string{"sh", "-c", agent})...)
}

// stageAt returns a stage whose clients come to a POP.
func stageAt(t *testing.T, p *harness.POP, engine string) *composeStage {
	host, _, _ := net.SplitHostPort(p.API) // the address is valid
	return &composeStage{t: t, host: engine, dir: t.TempDir(), url: "http://" + host}
}

// expectColdStart sends a request while a backend sleeps. checkOff returns an error unless its stop command has had its effect.
func (s *composeStage) expectColdStart(p *harness.POP, id string, checkOff func() error) {
	s.t.Helper()
	checkAsleep := func() error { return errors.Join(checkOff(), p.CheckState(id, "asleep")) }
	p.WaitFor(s.t, checkAsleep)
	// A POST is never repeated, so it fails if it reaches Docker's port before the app listens.
	if err := s.ask(http.MethodPost, "Method Not Allowed"); err != nil {
		s.t.Fatal(err)
	}
	p.WaitFor(s.t, checkAsleep)
}

// containerIs returns a check of the state of the container model.
func (s *composeStage) containerIs(states ...string) func() error {
	return func() error {
		if state := s.run("docker inspect -f '{{.State.Status}}' model"); !slices.Contains(states, state) {
			return fmt.Errorf("the container is %s", state)
		}
		return nil
	}
}

// runSleepGuide runs the sections of guides/sleep.md about Docker beside the POP home. A client of the POP far must start
// the container, and the agent must stop it again. engine is the DOCKER_HOST of home, and has the image app.
func runSleepGuide(t *testing.T, far, home *harness.POP, engine string) {
	addGuideService(t, far)
	start := func(t *testing.T, id, firstWords string) *composeStage {
		s := stageAt(t, far, engine)
		create, flags := splitAtAgent(guideBlock(t, "sleep.md", firstWords))
		s.run(strings.Replace(create, "my-model", lateApp, 1))
		t.Cleanup(func() { s.run("docker rm -f model") })
		startGuideAgent(t, home, flags+" --sleep-after 1s --id "+id, "DOCKER_HOST="+engine)
		return s
	}
	t.Run("stopped", func(t *testing.T) {
		s := start(t, "stopped", "docker create")
		s.expectColdStart(far, "stopped", s.containerIs("created", "exited"))
	})
	t.Run("frozen", func(t *testing.T) {
		s := start(t, "frozen", "docker run")
		s.expectColdStart(far, "frozen", s.containerIs("paused"))
		s.run("docker kill model") // as a reboot does
		s.expectColdStart(far, "frozen", s.containerIs("exited", "paused"))
	})
}

// TestGuideSwitchesAMachineOff runs that section of guides/sleep.md. The machine is a namespace whose link goes down, so
// a connect gets no answer. It boots for a second.
func TestGuideSwitchesAMachineOff(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("iproute2"))
	m, network := harness.PlanNetMesh(t, 3)
	m.POPs = m.POPs[:2]
	m.Start(t)
	far, home, machine := m.POPs[0], m.POPs[1], network.Namespaces[2]
	s := stageAt(t, far, "")
	harness.BuildStatic(t, s.dir, "mock-backend")
	startIn(t, machine, s.dir+"/mock-backend", "-port", "3000")
	setLink := "ip -n " + machine + " link set eth0 "
	harness.Overwrite(t, s.dir+"/gpu-on", []byte("#!/bin/sh\n(sleep 1; "+setLink+"up) &\n"))
	harness.Overwrite(t, s.dir+"/gpu-off", []byte("#!/bin/sh\n"+setLink+"down\n"))
	s.run("chmod +x gpu-on gpu-off")
	checkOff := func() error {
		if link := s.run("ip -n " + machine + " link show eth0 up"); link != "" {
			return fmt.Errorf("the machine is on: %s", link)
		}
		return nil
	}

	forTest := strings.NewReplacer("10.0.0.20", network.Addr(2), "/usr/local/bin", s.dir)
	setTimeout, flags := splitAtAgent(forTest.Replace(guideBlock(t, "sleep.md", "gpu-on")))
	addGuideService(t, far)
	far.MustRun(t, strings.Fields(setTimeout)[2:]...)
	t.Run("it suspends itself", func(t *testing.T) {
		s := stageAt(t, far, "")
		startGuideAgent(t, home, flags)
		far.WaitFor(t, func() error { return far.CheckState("gpu-1", "up") })
		s.run(setLink + "down")
		far.WaitFor(t, func() error { return far.CheckState("gpu-1", "asleep") })
		if err := s.ask(http.MethodPost, "Method Not Allowed"); err != nil {
			t.Fatal(err)
		}
	})
	t.Run("the agent stops it", func(t *testing.T) {
		startGuideAgent(t, home, flags+" --sleep-after 1s")
		stageAt(t, far, "").expectColdStart(far, "gpu-1", checkOff)
	})
}
