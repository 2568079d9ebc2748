package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// Releases are the commits of the released versions, the oldest first. Later versions stay
// compatible with their files, commands and gossip.
var Releases = []string{"b44e68d", "716e1d9", "a55a30d8", "c6e47cdd"}

// builds has a function for each commit that builds it once, and returns the path of the program.
var builds sync.Map

// BuildCommit builds edgeproxy from a commit of this repository, and returns the path
// of the program. The test may replace that file.
func BuildCommit(t testing.TB, commit string) string {
	t.Helper()
	build, _ := builds.LoadOrStore(commit, sync.OnceValues(func() (string, error) { return buildCommit(commit) }))
	built, err := build.(func() (string, error))()
	if err != nil {
		t.Fatalf("edgeproxy as of %s cannot be built; it needs the whole history (git fetch --unshallow) and Go's modules: %v", commit, err)
	}
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, filepath.Base(built))
	if err := os.Link(built, program); err != nil {
		t.Fatal(err)
	}
	return program
}

// buildCommit builds a commit beside the program under test.
func buildCommit(commit string) (string, error) {
	program := Binary + "-" + commit
	const script = `mkdir "$3"; git -C "$1" archive "$2" | tar -x -C "$3"; cd "$3"; go build -o "$4" ./cmd/edgeproxy`
	if out, err := exec.Command("sh", "-ec", script, "sh", RepoRoot, commit, program+".source", program).CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return program, nil
}
