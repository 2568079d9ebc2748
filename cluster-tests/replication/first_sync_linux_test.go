package replication

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestFirstSyncUnderSystemd: a POP that waits for its seed says so, is not reported as ready, and can be
// stopped. A client of systemd's socket waits through all that, and is served with the seed's rows.
func TestFirstSyncUnderSystemd(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.PlanMesh(t, 2)
	seed, p := m.POPs[0], m.POPs[1]
	path, hears := harness.NotifySocket(t)
	p.SetEnv("NOTIFY_SOCKET", path)
	socket, err := harness.Listen(t).File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	p.Wrap = func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", `LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=listen exec "$0" "$@"`}, cmd.Args...)
		cmd.Path, cmd.ExtraFiles = "/bin/sh", []*os.File{socket}
	}
	p.Launch(t)
	p.WaitFor(t, func() error { return p.CheckNotReady("first exchange", m.SeedAddr()) })
	early := p.Connect(t, nil)
	defer early.Close()
	harness.ExpectWords(t, strings.Join(strings.Fields(p.MustRun(t, "status")), " "), "is not ready", "first exchange", m.SeedAddr())
	p.Stop(t)
	hears("STOPPING=1", "READY=1")

	seed.Seed(t, harness.StartBackends(t, "sa")...)
	seed.Start(t)
	p.Launch(t)
	hears("READY=1")
	if _, err := early.Read(make([]byte, 100)); err != nil {
		t.Errorf("the client that has waited: %v", err)
	}
}
