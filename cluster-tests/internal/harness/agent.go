package harness

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
)

// Agent is an "edgeproxy agent" that runs until the test ends.
type Agent struct {
	*exec.Cmd
	Log   *LogBuffer
	ended chan struct{}
}

// StartAgent runs an agent for a backend, which it registers at one of these POPs.
func StartAgent(t testing.TB, b *Backend, pops []*POP, more ...string) *Agent {
	t.Helper()
	var addrs []string
	for _, p := range pops {
		addrs = append(addrs, p.API)
	}
	args := append([]string{
		"agent", "--id", b.ID(), "--app", "myapp", "--region", b.Region(), "--addr", b.Addr.String(),
		"--pop", strings.Join(addrs, ","), "--check", "tcp interval=200ms timeout=5s rise=1 fall=1",
	}, more...)
	cmd := exec.Command(Binary, args...)
	cmd.Env = agentEnv()
	return launchAgent(t, cmd, b.ID())
}

// StartAgentWithToken runs an agent with an API token, and with no other flags than --id and these.
func StartAgentWithToken(t testing.TB, id, token string, flags ...string) *Agent {
	t.Helper()
	cmd := exec.Command(Binary, append([]string{"agent", "--id", id}, flags...)...)
	cmd.Env = append(agentEnv(), "EDGEPROXY_API_TOKEN="+token)
	return launchAgent(t, cmd, id)
}

func agentEnv() []string {
	return []string{"PATH=" + os.Getenv("PATH"), "GOCOVERDIR=" + os.Getenv("GOCOVERDIR"), "GORACE=halt_on_error=1 atexit_sleep_ms=0"}
}

func launchAgent(t testing.TB, cmd *exec.Cmd, backend string) *Agent {
	t.Helper()
	a := &Agent{Cmd: cmd, Log: &LogBuffer{}, ended: make(chan struct{})}
	a.Stdout, a.Stderr = a.Log, a.Log
	a.WaitDelay = 10 * time.Second // a start or stop command can outlive the agent, and keep its output open
	if err := a.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(a.ended)
		_ = a.Wait() // the result is in ProcessState
		cputime.Count(t.Name(), cputime.POPs, a.ProcessState)
	}()
	t.Cleanup(func() {
		a.Kill()
		if t.Failed() {
			t.Logf("agent of %s\n%s", backend, a.Log.Digest())
		}
	})
	return a
}

// Kill sends SIGKILL to the agent if it still runs, and waits for its end.
func (a *Agent) Kill() {
	_ = a.Process.Kill() // fails only if the agent has ended
	<-a.ended
}

// WaitForExit waits for the end of the agent. The test fails if the exit code is another
// one, or no line of the log has all the words.
func (a *Agent) WaitForExit(t testing.TB, code int, words ...string) {
	t.Helper()
	select {
	case <-a.ended:
	case <-time.After(WaitTimeout):
		t.Fatal("the agent still runs")
	}
	if got := a.ProcessState.ExitCode(); got != code {
		t.Errorf("the agent ended with %d, want %d", got, code)
	}
	if err := a.Log.CheckLine(words...); err != nil {
		t.Errorf("%v\n%s", err, a.Log)
	}
}
