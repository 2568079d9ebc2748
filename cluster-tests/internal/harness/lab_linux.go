package harness

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	labProject = "edgeproxytest" // always the same, so that a run finds what an interrupted one has left
	labNet     = "10.51"         // not 10.50, which a lab that was started by hand has
	labImage   = "edgeproxy:test"
)

// Lab runs the repository's compose file for as long as a test runs. It needs a
// Docker engine on this machine and root, because tests read rows in the
// volumes and drop packets in the network namespaces of the containers.
type Lab struct {
	compose []string // docker compose, or docker-compose
	token   string
}

// RunTool runs a program and returns its output. It kills the program after the
// time within. While the lab is removed, it waits before it starts the program.
func RunTool(within time.Duration, stdin string, args ...string) (string, error) {
	removalMu.RLock()
	defer removalMu.RUnlock()
	return execute(context.Background(), within, stdin, args...)
}

// MustRunTool runs a program that must succeed within five minutes.
func MustRunTool(t testing.TB, args ...string) {
	t.Helper()
	if _, err := RunTool(5*time.Minute, "", args...); err != nil {
		t.Fatal(err)
	}
}

// execute runs a program in a process group of its own, so that Ctrl-C does not
// end it: an interrupted command might leave things behind.
func execute(ctx context.Context, within time.Duration, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.WaitDelay = WaitTimeout // it also limits the copying of the output, which a busy machine delays
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if ctx.Err() == context.DeadlineExceeded {
		err = fmt.Errorf("no answer within %s", within)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w: %.2000s", strings.Join(args, " "), err, strings.TrimSpace(errs.String()))
	}
	return strings.TrimSpace(string(out)), err
}

// composeCommand returns Docker's compose plugin if it is installed, else docker-compose.
func composeCommand() []string {
	if _, err := Docker("compose", "version"); err != nil {
		return []string{"docker-compose"}
	}
	return []string{"docker", "compose"}
}

// inLab returns the command line that runs a program with the settings of the tests' own project.
func inLab(args ...string) []string {
	all := []string{"env", "COMPOSE_PROJECT_NAME=" + labProject, "EDGEPROXY_LAB_NET=" + labNet, "EDGEPROXY_LAB_IMAGE=" + labImage}
	for _, region := range labRegions {
		for _, port := range []string{"", "_API", "_WEB"} {
			all = append(all, "EDGEPROXY_LAB_"+strings.ToUpper(region)+port+"=0")
		}
	}
	return append(all, args...)
}

// command returns the command line that runs compose on the tests' own project.
func (l *Lab) command(args ...string) []string {
	all := inLab(l.compose...)
	return append(append(all, "-p", labProject, "-f", filepath.Join(RepoRoot, "docker-compose.yaml")), args...)
}

// run runs compose and returns its output. Compose is killed if the lab has to
// be removed early, because "up" waits for healthy containers.
func (l *Lab) run(args ...string) (string, error) {
	removalMu.RLock()
	defer removalMu.RUnlock()
	return execute(composeCtx, 5*time.Minute, "", l.command(args...)...)
}

// StartLab builds the image, starts the lab, and removes both when the test ends. The test must
// declare needs.Exclusive("lab").
func StartLab(t *testing.T) *Lab {
	t.Helper()
	l := &Lab{compose: composeCommand()}
	if err := l.remove(); err != nil { // what a killed run has left
		t.Fatal(err)
	}
	l.removeAtEnd(t)
	dir := t.TempDir()
	BuildStatic(t, dir, "edgeproxy", "mock-backend")
	MustRunTool(t, "cp", filepath.Join(RepoRoot, "deploy/package/data.tar"), dir)
	if _, err := RunTool(3*time.Minute, "", "docker", "build", "-t", labImage, "-f", filepath.Join(RepoRoot, "deploy/prebuilt.Dockerfile"), dir); err != nil {
		t.Fatal(err)
	}
	if _, err := l.run("up", "--no-build", "-d"); err != nil {
		t.Fatalf("%v\n(are its networks, %s.0.0 to .3.0, another's?)", err, labNet)
	}
	keys, err := l.volume("keys")
	if err != nil {
		t.Fatal(err)
	}
	token, err := os.ReadFile(filepath.Join(keys, "api.token"))
	if err != nil {
		t.Fatal(err)
	}
	l.token = strings.TrimSpace(string(token))
	return l
}

// volume returns the directory of a volume on this machine.
func (l *Lab) volume(name string) (string, error) {
	return Docker("volume", "inspect", "-f", "{{.Mountpoint}}", labProject+"_"+name)
}

// container returns the ID of a service's only container. It asks docker, which starts faster than docker-compose.
func (l *Lab) container(service string) (string, error) {
	id, err := Docker("ps", "-a", "-q", "--filter", "label=com.docker.compose.project="+labProject, "--filter", "label=com.docker.compose.service="+service)
	if err == nil && (id == "" || strings.Contains(id, "\n")) {
		err = fmt.Errorf("service %s has containers %q, want one", service, id)
	}
	return id, err
}

// labAddr returns an address in the lab. Network 0 is the backbone, 1 to 3 are sa, us and eu.
func labAddr(network, host int) netip.Addr {
	return netip.MustParseAddr(fmt.Sprintf("%s.%d.%d", labNet, network, host))
}
