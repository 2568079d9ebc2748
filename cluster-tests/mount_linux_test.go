package clustertests

import (
	"os"
	"os/exec"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestDatabaseMountedAlone: if only routing.db is mounted into a container, the
// POP serves clients and logs that the directory should be mounted instead.
func TestDatabaseMountedAlone(t *testing.T) {
	t.Parallel()
	unshare, err := exec.LookPath("unshare")
	if err != nil || os.Getuid() != 0 || exec.Command(unshare, "--mount", "true").Run() != nil {
		t.Skip("needs root and unshare")
	}
	p := harness.NewPOP(t, harness.NoHealthChecks)
	p.Seed(t, harness.StartBackends(t, "sa")...)
	p.Wrap = func(cmd *exec.Cmd) {
		cmd.Args = append([]string{unshare, "--mount", "sh", "-c", `mount --bind "$0" "$0" && exec "$@"`, p.DB}, cmd.Args...)
		cmd.Path = unshare
	}
	p.Start(t)
	p.ExpectLog(t, "mount the directory", p.DB)
	p.ConnectToBackend(t, "").CheckAlive(t)
}
