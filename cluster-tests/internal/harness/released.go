package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Releases are the commits of the released versions, the oldest first. Later versions stay
// compatible with their files, commands and gossip.
var Releases = []string{"b44e68d", "716e1d9"}

// BuildCommit builds edgeproxy from a commit of this repository, and returns the path
// of the program.
func BuildCommit(t testing.TB, commit string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "edgeproxy-"+commit)
	build := exec.Command("sh", "-ec", `git -C "$1" archive "$2" | tar -x -C "$3"; cd "$3"; go build -o "$4" ./cmd/edgeproxy`, "sh", RepoRoot, commit, dir, program)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("edgeproxy as of %s cannot be built; it needs the whole history (git fetch --unshallow) and Go's modules: %v\n%s", commit, err, out)
	}
	return program
}
