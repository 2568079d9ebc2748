package harness

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// UseOnlyHostsFile gives a POP an empty /etc/hosts and no name server. It returns the path of that file.
func UseOnlyHostsFile(t *testing.T, p *POP) string {
	t.Helper()
	hosts := filepath.Join(p.Dir, "hosts")
	Overwrite(t, hosts, nil)
	p.Wrap = func(cmd *exec.Cmd) {
		const script = `mount --bind "$0" /etc/hosts && mount --bind /dev/null /etc/resolv.conf && exec "$@"`
		wrapped := exec.Command("unshare", append([]string{"--mount", "sh", "-c", script, hosts}, cmd.Args...)...)
		cmd.Path, cmd.Args = wrapped.Path, wrapped.Args
	}
	return hosts
}
