// Package needs lets a test declare what it needs, and starts it when the machine has room for it.
//
//	func TestBehindNginx(t *testing.T) {
//		needs.Declare(t, needs.Root, needs.Debian("nginx-light"))
//
// The variable EDGEPROXY_TEST chooses the tests:
//
//	(empty)   those without needs, in their short forms; without -run, not those that are Slow
//	local     also those that need only Time or CPU
//	landing   of the tests that begin with Declare or Slow, only those that declare Landing
//	all       every test that does not need Variant
//	variants  of the tests that begin with Declare, only those that need Variant or Stopwatch
//
// If it is set, tests run in their long forms, unless -short is given. A chosen test skips if the
// machine lacks something, and names it. Command runtests counts that as a failure.
//
// All test programs of a user share one budget of POPs: see budget.go.
package needs

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// The keys of the attributes that this package gives to tests. Command runtests reads them.
const (
	AttrMissing = "missing"  // what the machine lacks
	AttrAlone   = "alone"    // the test has the machine for itself
	AttrLeftOut = "left-out" // the test lacks Landing, so only ".ci/run --all" runs it
	AttrRan     = "ran"      // the test's duration, without the wait for its turn
)

// ProfileLabel is the key of the label in CPU profiles that names the test of a goroutine.
const ProfileLabel = "test"

// level is a value of EDGEPROXY_TEST. Each one meets the needs of those before it.
type level int

const (
	levelPlain level = iota
	levelLocal
	levelAll
	levelVariants
)

var levelNames = []string{"", "local", "all", "variants"}

// chosenLevel ends the program if the value is unknown, so that a typing error starts no tests that change the machine.
func chosenLevel() level {
	if isLanding() {
		return levelAll
	}
	name := os.Getenv("EDGEPROXY_TEST")
	i := slices.Index(levelNames, name)
	if i < 0 {
		fmt.Fprintf(os.Stderr, "EDGEPROXY_TEST=%q is unknown: use local, landing, all or variants, or unset it for the quick tests\n", name)
		os.Exit(2)
	}
	return level(i)
}

// Need is something that a test needs.
type Need struct {
	name    string      // completes "the test needs"
	level   level       // the first at which the test runs
	present func() bool // nil: every machine has it
	lock    string      // tests with the same lock run one at a time
	weight  int         // share of the budget, in POPs
	variant bool        // it chooses the test at levelVariants
	landing bool        // it chooses the test for a landing
}

var (
	// Time is for a test that is too slow for a plain "go test". Nearly all tests of whole POPs are.
	Time = Need{name: "time", level: levelLocal}
	// CPU is for a test that keeps a core busy. Such tests run one at a time, beside fewer others.
	CPU = Need{name: "much CPU", level: levelLocal, lock: "cpu", weight: budget / 4}
	// Quiet is for a test that mostly waits, but fails if a POP misses one of its own short timeouts.
	// It runs on an idle machine, beside a few others of its kind.
	Quiet = Need{name: "a quiet machine", level: levelAll, weight: quietMachine}
	// Machine is for a test that loads the machine, and has an upper bound on time. It runs alone.
	Machine = Need{name: "the machine for itself", level: levelAll, lock: "machine", weight: wholeMachine}
	// Landing is for a test that every change must pass, with its subtests. A plain .ci/run leaves out each test
	// that lacks it, unless "go test ./..." runs that test.
	Landing = Need{landing: true}
	// Variant is for a further form of a test, which runs before a release.
	Variant = Need{name: "a run of the variants", level: levelVariants, variant: true}
	// Stopwatch is for a test with an upper bound on time that is too long to run alone in every run.
	// The variants run it again, alone: see IsTimed.
	Stopwatch = stopwatch()
	// Hosts is for a test that uses other loopback addresses than 127.0.0.1.
	Hosts = Need{name: "all of 127.0.0.0/8 on the loopback interface", present: testkit.HasManyHosts}
	// Root is for mounts, network namespaces and low ports.
	Root = Need{name: "root on Linux, with network namespaces and iproute2", level: levelAll, present: succeeds("unshare", "--net", "ip", "link")}
	// Docker is for a test that uses the machine's engine.
	Docker = Need{name: "a Docker engine that answers", level: levelAll, present: succeeds("docker", "version")}
	// Systemd is for a test that starts containers from MachineImage or WebMachineImage.
	Systemd = Need{
		name:    "the Docker images of machines with systemd, which .ci/prepare makes",
		level:   levelAll,
		present: succeeds("docker", "image", "inspect", MachineImage, WebMachineImage),
	}
)

func stopwatch() Need {
	if chosenLevel() < levelVariants {
		return Need{}
	}
	return Need{lock: Machine.lock, weight: Machine.weight, variant: true}
}

// The Docker images of a Debian machine with systemd: a bare one, and one with the servers that the guides use.
const (
	MachineImage    = "edgeproxy-test-machine"
	WebMachineImage = "edgeproxy-test-web-machine"
)

// Debian returns the need for installed packages. Write their names as literals on one line, because
// .ci/prepare finds them in the source.
func Debian(packages ...string) Need {
	return Need{name: "Debian's " + strings.Join(packages, ", "), level: levelAll, present: func() bool {
		states, _ := exec.Command("dpkg-query", append([]string{"-W", "-f", "${Status}\n"}, packages...)...).Output()
		return strings.Count(string(states), " ok installed\n") >= len(packages)
	}}
}

// Exclusive returns the need for something that only one test can use at a time, such as a fixed port.
func Exclusive(resource string) Need { return Need{lock: resource} }

// IsMet reports whether tests with this need are chosen, and can run on this machine.
func (n Need) IsMet() bool { return n.level <= chosenLevel() && (n.present == nil || n.present()) }

func succeeds(program string, args ...string) func() bool {
	return sync.OnceValue(func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		return exec.CommandContext(ctx, program, args...).Run() == nil
	})
}

// Declare takes the place of t.Parallel. It skips the test unless its needs are met, and then waits
// for the test's turn.
//
// A subtest may declare needs too. If its parent has POPs or needs CPU, Quiet, Machine or Exclusive, it
// starts at once and counts as a part of the parent. Otherwise it waits for a turn of its own.
func Declare(t *testing.T, needs ...Need) {
	t.Helper()
	isVariant, isSubtest := slices.ContainsFunc(needs, func(n Need) bool { return n.variant }), strings.Contains(t.Name(), "/")
	if isVariant && isSubtest {
		t.Fatal("the subtest's parent must declare Variant or Stopwatch, or the variants never run it")
	}
	if chosenLevel() == levelVariants && !isVariant && !isSubtest {
		t.Skip("the test has no variant; EDGEPROXY_TEST=all runs it")
	}
	chooseForLanding(t, needs)
	Check(t, needs...)
	t.Parallel()
	pprof.SetGoroutineLabels(pprof.WithLabels(t.Context(), pprof.Labels(ProfileLabel, t.Name())))
	if err := waitForTurn(t, needs); err != nil {
		t.Fatalf("cannot wait for the test's turn: %v", err)
	}
}

// Check skips the test unless its needs are met. It is for helpers, and for subtests that run one
// after the other. It reserves nothing.
func Check(t testing.TB, needs ...Need) {
	t.Helper()
	for _, need := range needs {
		if need.level > chosenLevel() {
			t.Skipf("the test needs %s; EDGEPROXY_TEST=%s runs it", need.name, levelNames[need.level])
		} else if !need.IsMet() {
			t.Attr(AttrMissing, need.name)
			t.Skipf("the test needs %s", need.name)
		}
	}
}

// Slow skips a package's test that takes over 0.3 s, unless -run or EDGEPROXY_TEST is given.
// Unlike a test that needs Time, it keeps its place among the package's tests. The only need that it takes is Landing.
func Slow(t *testing.T, needs ...Need) {
	t.Helper()
	chooseForLanding(t, needs)
	if chosenLevel() == levelPlain && flag.Lookup("test.run").Value.String() == "" {
		t.Skip(`the test is slow; "go test -run ." runs it`)
	}
}

// All reports whether tests may use root and installed programs.
func All() bool { return chosenLevel() >= levelAll }

// Long reports whether tests run in their long forms.
func Long() bool { return chosenLevel() > levelPlain && !testing.Short() }

// IsTimed reports whether the test runs alone as a variant, so that it can check exact times.
func IsTimed(t testing.TB) bool {
	u := turnOf(t.Name())
	return chosenLevel() == levelVariants && u != nil && u.weight == wholeMachine
}
