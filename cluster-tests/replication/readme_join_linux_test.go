package replication

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestJoinByASeedAddress runs that section of the README in two network namespaces. Its POPs have no other settings.
func TestJoinByASeedAddress(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Root, needs.Debian("curl", "iproute2", "sqlite3"))
	m, network := harness.PlanNetMesh(t, 2) // only for the namespaces and directories
	machines := map[string]*harness.POP{"eu": m.POPs[0], "us": m.POPs[1]}
	addrs := strings.NewReplacer("203.0.113.10", network.Addr(0), "198.51.100.7", network.Addr(1))
	key := machines["eu"].MustRun(t, "keygen")
	for _, p := range m.POPs {
		harness.Overwrite(t, filepath.Join(p.Dir, "cluster.key"), []byte(key))
	}
	ln, err := harness.ListenIn(machines["us"].Netns, ":9000")
	if err != nil {
		t.Fatal(err)
	}
	app := &http.Server{Handler: http.NotFoundHandler()}
	go app.Serve(ln)
	t.Cleanup(func() { app.Close() })

	for _, step := range harness.ReadSteps(t, "../README.md", "Join by a seed address") {
		p := machines[step.Machine]
		command, isServer := strings.CutSuffix(addrs.Replace(step.Command), " &")
		if isServer {
			args := inShell(p, "exec "+command)
			harness.StartServer(t, exec.Command(args[0], args[1:]...))
			continue
		}
		harness.Eventually(t, harness.WaitTimeout, func() error { // a view may count the connection of curl for a second
			out, err := harness.RunTool(harness.WaitTimeout, "", inShell(p, command)...)
			if err != nil {
				t.Fatalf("%s: %v", step.Place, err)
			}
			if err := step.CheckWarnings(out); err != nil {
				t.Fatal(err)
			}
			return harness.CheckOutput(out, step.Output)
		})
	}
}

// inShell returns the command line that runs a script in a POP's namespace and directory, without its settings.
func inShell(p *harness.POP, script string) []string {
	path := "PATH=" + filepath.Dir(harness.Binary) + ":" + os.Getenv("PATH")
	return []string{"ip", "netns", "exec", p.Netns, "env", "-i", "-C", p.Dir, path, "HOME=" + p.Dir, "sh", "-c", script}
}
