package harness

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testaids/tempdir"
	"go.uber.org/goleak"
)

// roleVariable is the environment variable that makes the test binary run as
// another program: "sqlite3", or "faults" for underFaults.
const roleVariable = "CLUSTERTESTS_AS"

// Set before the first test, and constant from then on.
var (
	Binary   string   // path of the edgeproxy under test
	SQLite3  []string // command that runs sqlite3
	RepoRoot string   // directory of the module
)

// SlowTests is a pattern for -run that TestMain may set before it calls Main. These tests are left out if
// EDGEPROXY_TEST is empty, and are the only ones if it has "slow". The flags -run and -skip override both.
var SlowTests string

// Main is the body of TestMain. It builds edgeproxy, runs the tests and exits.
func Main(m *testing.M) {
	switch os.Getenv(roleVariable) {
	case "sqlite3":
		os.Exit(sqliteCLI(os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	case "faults":
		fmt.Fprintln(os.Stderr, underFaults(os.Args[1:]))
		os.Exit(1)
	}
	os.Exit(runTests(m))
}

func runTests(m *testing.M) int {
	tempdir.InMemory()
	lowerPriority()
	dir, err := os.MkdirTemp("", "edgeproxy-cluster-tests-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if err := adoptOrphans(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	flag.Parse()
	if fuzzing := isFlagSet("test.fuzz") || isFlagSet("test.fuzzworker"); !fuzzing { // fuzz tests do not run edgeproxy
		if err := preparePrograms(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
	if err := setDefaultFlags(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	code := m.Run()
	if code == 0 {
		pebble := goleak.IgnoreAnyFunction("github.com/letsencrypt/pebble/v2/va.VAImpl.processTasks") // it never ends
		if err := goleak.Find(pebble); err != nil {
			fmt.Fprintln(os.Stderr, "goroutines left behind:", err)
			return 1
		}
	}
	return code
}

// setDefaultFlags chooses the tests and how many run at a time, unless flags have done so.
func setDefaultFlags() error {
	if !isFlagSet("test.parallel") {
		if err := flag.Set("test.parallel", strconv.Itoa(testsPerCPU*runtime.GOMAXPROCS(0))); err != nil {
			return err
		}
	}
	switch {
	case SlowTests == "" || isFlagSet("test.run") || isFlagSet("test.skip"):
	case IsKindEnabled("slow"):
		return flag.Set("test.run", SlowTests)
	case os.Getenv("EDGEPROXY_TEST") == "":
		fmt.Println("This run leaves the slow tests out. EDGEPROXY_TEST=slow runs them.")
		return flag.Set("test.skip", SlowTests)
	}
	return nil
}

func isFlagSet(name string) (set bool) {
	flag.Visit(func(f *flag.Flag) { set = set || f.Name == name })
	return set
}

// preparePrograms builds edgeproxy in dir, with the race detector and cgo if the tests
// have them, and finds sqlite3 or a replacement.
func preparePrograms(dir string) error {
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("find the module: %w", err)
	}
	RepoRoot = filepath.Dir(string(goMod))
	if err := os.Chmod(dir, 0o755); err != nil { // one test runs edgeproxy as another user
		return err
	}
	Binary = filepath.Join(dir, "edgeproxy")
	args := []string{"build", "-ldflags=-w", "-o", Binary} // without DWARF it links faster
	if RaceDetector {
		args = append(args, "-race")
	}
	build := exec.Command("go", append(args, "./cmd/edgeproxy")...)
	cgo := "0"
	if sqlite.Driver == "sqlite3" {
		cgo = "1"
	}
	build.Dir, build.Env = RepoRoot, append(os.Environ(), "CGO_ENABLED="+cgo)
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build edgeproxy: %w\n%s", err, out)
	}

	if cli, err := exec.LookPath("sqlite3"); err == nil {
		SQLite3 = []string{cli}
		return nil
	}
	SQLite3, err = SQLiteStandIn()
	return err
}

// SQLiteStandIn returns a command that runs this test binary in place of sqlite3.
func SQLiteStandIn() ([]string, error) {
	self, err := os.Executable()
	return []string{"env", roleVariable + "=sqlite3", self}, err
}

// statSources calls stat on every source file. go test caches results, and runs
// tests again if a file has changed that they looked at. What TestMain looks at
// does not count, so a test has to call this.
var statSources = sync.OnceValue(func() error {
	return filepath.WalkDir(RepoRoot, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != RepoRoot && strings.HasPrefix(d.Name(), "."):
			return filepath.SkipDir
		case d.IsDir() || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		switch filepath.Ext(path) {
		case ".go", ".mod", ".sum", ".sql", ".csv", ".mmdb":
			_, err = os.Stat(path)
		}
		return err
	})
})
