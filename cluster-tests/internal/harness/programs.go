package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// LastRelease is the commit of the release before this one, 2.0. A POP works beside it, and can be rolled back to it.
const LastRelease = "28bcdf7f"

// build runs a script in the repository that brings the program $program up to date, and copies
// the program to the path to. Programs stay in the directory that all packages share, so each is
// linked once.
func build(name, script, to string) error {
	lock, err := needs.Lock(name)
	if err != nil {
		return err
	}
	defer lock.Close()
	cmd := exec.Command("sh", "-ec", script+`; cp "$program" "$to"`)
	cmd.Dir = RepoRoot
	cmd.Env = append(cmd.Environ(), "program="+filepath.Join(filepath.Dir(lock.Name()), name), "to="+to)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", name, err, out)
	}
	return nil
}

// buildBinary builds edgeproxy, with the race detector and cgo if the tests have them.
func buildBinary() error {
	cgo := 0
	if sqlite.Driver == "sqlite3" {
		cgo = 1
	}
	const script = `CGO_ENABLED=%d go build -buildvcs=false -race=%t -ldflags=-w -o "$program" ./cmd/edgeproxy` // without DWARF it links faster
	return build("edgeproxy", fmt.Sprintf(script, cgo, RaceDetector), Binary)
}

// BuildStatic writes programs of cmd into dir, linked as for the packages, so that they run in any container.
func BuildStatic(t testing.TB, dir string, programs ...string) {
	t.Helper()
	const script = `CGO_ENABLED=1 go build -buildvcs=false -trimpath -tags osusergo,netgo,sqlite_omit_load_extension ` +
		`-ldflags '-s -w -linkmode external -extldflags -static' -o "$program" ./cmd/`
	for _, name := range programs {
		if err := build(name+"-static", script+name, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

func buildCommit(commit, to string) error {
	const script = `[ -e "$program" ] || (source=$(mktemp -d); trap 'rm -r "$source"' EXIT
		git archive %s | tar -x -C "$source"; CGO_ENABLED=1 go -C "$source" build -ldflags=-w -o built ./cmd/edgeproxy
		cp "$source/built" "$program.new"; mv "$program.new" "$program")`
	if err := build("edgeproxy-"+commit, fmt.Sprintf(script, commit), to); err != nil {
		return fmt.Errorf("%wIt needs the whole history (git fetch --unshallow) and Go's modules", err)
	}
	return nil
}

// commitBuilds has a function for each commit that puts its program beside Binary, once.
var commitBuilds sync.Map

// BuildLastRelease is BuildCommit for LastRelease.
func BuildLastRelease(t testing.TB) string {
	t.Helper()
	return BuildCommit(t, LastRelease)
}

// BuildCommit builds edgeproxy from a commit of this repository, and returns the path
// of the program. The test may replace that file.
func BuildCommit(t testing.TB, commit string) string {
	t.Helper()
	built := Binary + "-" + commit
	once, _ := commitBuilds.LoadOrStore(commit, sync.OnceValue(func() error { return buildCommit(commit, built) }))
	if err := once.(func() error)(); err != nil {
		t.Fatal(err)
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
