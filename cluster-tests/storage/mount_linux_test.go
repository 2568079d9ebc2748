package storage

import (
	"os/exec"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestDatabaseMountedAlone: if only routing.db is mounted into a container, the
// POP serves clients and logs that the directory should be mounted instead.
func TestDatabaseMountedAlone(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Debian("util-linux", "mount"))
	const unshare = "/usr/bin/unshare"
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
