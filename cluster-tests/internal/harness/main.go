package harness

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/cputime"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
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

// Minutes is the flag -minutes.
var Minutes = flag.Float64("minutes", 0, "how long TestNemesis, TestSoak, TestMeshSoak and TestDNSLoad go on; 0 is their default")

// isolatedVariable is set in a test program that has a network namespace of its own.
const isolatedVariable = "CLUSTERTESTS_ISOLATED"

// Main is the body of TestMain. It builds edgeproxy, runs the tests and exits. If root runs all tests,
// each package gets a network namespace, so that its fixed ports and made-up networks disturb nothing else.
func Main(m *testing.M) {
	if os.Getenv(isolatedVariable) == "" && os.Getenv(roleVariable) == "" && needs.Root.IsMet() {
		fmt.Fprintln(os.Stderr, isolate())
		os.Exit(1)
	}
	MainOnHost(m)
}

// isolate starts this program again in a new network namespace, and returns only if that fails. Go cannot fetch modules
// from there, so it first downloads those of this version and of LastRelease. That needs no network if Go has them.
// If a download fails, the build that needs the module reports it.
func isolate() error {
	if err := findRepo(); err != nil {
		return err
	}
	const script = `go mod download
		module=$(mktemp -d)
		git -C "$1" archive ` + LastRelease + ` go.mod go.sum | tar -x -C "$module" && go -C "$module" mod download
		rm -r "$module"
		shift
		exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"`
	return syscall.Exec("/bin/sh", append([]string{"sh", "-c", script, "sh", RepoRoot}, os.Args...), append(os.Environ(), isolatedVariable+"=1"))
}

// MainOnHost is Main without the network namespace, for tests that reach the containers of the machine's Docker.
func MainOnHost(m *testing.M) {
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
	// Tests send SIGHUP to children, which inherit an ignored signal but not a caught one. So nohup protects only this process.
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	testkit.TempDirInMemory()
	dir, err := os.MkdirTemp("", "edgeproxy-cluster-tests-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if err := prepare(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	code := runAndMeasure(m)
	if code == 0 {
		pebble := goleak.IgnoreAnyFunction("github.com/letsencrypt/pebble/v2/va.VAImpl.processTasks") // it never ends
		if err := WaitFor(WaitTimeout, func() error { return goleak.Find(pebble) }); err != nil {
			fmt.Fprintln(os.Stderr, "goroutines left behind:", err)
			return 1
		}
	}
	return code
}

// runAndMeasure runs the tests. In their long forms, -v and -json also print the CPU time of each.
func runAndMeasure(m *testing.M) int {
	if needs.Long() && testing.Verbose() {
		stop := cputime.Start()
		defer stop(os.Stdout)
	}
	return m.Run()
}

func findRepo() error {
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("find the module: %w", err)
	}
	RepoRoot = filepath.Dir(string(goMod))
	return nil
}

// prepare builds edgeproxy in dir, and finds sqlite3 or a replacement.
func prepare(dir string) error {
	flag.Parse()
	if flag.Lookup("test.fuzz").Value.String() != "" {
		return nil // fuzz tests do not run edgeproxy
	}
	err := errors.Join(
		findRepo(),
		adoptOrphans(),
		flag.Set("test.parallel", "1000"), // package needs decides how many run; a lower value could block it
		os.Chmod(dir, 0o755),              // some tests run edgeproxy as another user
	)
	if err != nil {
		return err
	}
	Binary = filepath.Join(dir, "edgeproxy")
	if err := buildBinary(); err != nil {
		return err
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
