// Package cputime adds up the CPU time of each test in a program whose tests run side by side and start processes.
//
//	stop := cputime.Start()                          // in TestMain
//	cputime.Count(t.Name(), cputime.POPs, state)     // when a process of the test has ended
//	stop(os.Stdout)                                  // prints lines that command runtests reads with ParseLine
//
// The time of a test's own goroutines comes from a CPU profile, in which needs.Declare has labelled them. A subtest
// counts for its top-level test. Containers are no children of the program, so their time is missing.
package cputime

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime/pprof"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/google/pprof/profile"
)

// Kind says which part of a test has used CPU time: its goroutines, or one sort of process.
type Kind string

const (
	Own      Kind = "own"      // goroutines of the test program: clients, backends and polling
	POPs     Kind = "POPs"     // POPs and agents
	Commands Kind = "commands" // other runs of edgeproxy
	Programs Kind = "programs" // other programs, such as nginx or the compiler
)

// Kinds has all kinds, in the order of a table's columns.
var Kinds = []Kind{Own, POPs, Commands, Programs}

// Rest stands in the place of a test for the time that no test has claimed, such as that of the garbage collector.
const Rest = "(rest)"

// Use names the test that has used CPU time, and on what.
type Use struct {
	Test string
	Kind Kind
}

var (
	mu   sync.Mutex
	used = map[Use]time.Duration{}
)

// Add adds CPU time to a test.
func Add(test string, kind Kind, d time.Duration) {
	topLevel, _, _ := strings.Cut(test, "/")
	mu.Lock()
	defer mu.Unlock()
	used[Use{topLevel, kind}] += d
}

// Count adds the CPU time of an ended process to a test. state is nil if the process has not started.
func Count(test string, kind Kind, state *os.ProcessState) {
	if state != nil {
		Add(test, kind, state.UserTime()+state.SystemTime())
	}
}

// Start begins to measure the tests' goroutines. stop ends that, and prints a line for each Use.
// Under -cpuprofile the goroutines count for Rest, because a program can have only one profile.
func Start() (stop func(io.Writer)) {
	var recorded bytes.Buffer
	isProfiling := pprof.StartCPUProfile(&recorded) == nil
	return func(w io.Writer) {
		if isProfiling {
			pprof.StopCPUProfile()
			addGoroutines(&recorded)
		}
		printAll(w)
	}
}

// addGoroutines adds the samples of a CPU profile to the tests in their labels.
func addGoroutines(recorded io.Reader) {
	const nanoseconds = 1 // index of that value in a sample
	p, err := profile.Parse(recorded)
	if err != nil {
		return // the time counts for Rest
	}
	for _, sample := range p.Sample {
		for _, test := range sample.Label[needs.ProfileLabel] {
			Add(test, Own, time.Duration(sample.Value[nanoseconds]))
		}
	}
}

const lineFormat = "CPU time of %s for %s: %d ms\n"

// printAll prints the time of each test, and as Rest what the kernel has counted beyond that.
func printAll(w io.Writer) {
	mu.Lock()
	defer mu.Unlock()
	ownRest, childrenRest := usage(syscall.RUSAGE_SELF), usage(syscall.RUSAGE_CHILDREN)
	for use, d := range used {
		fmt.Fprintf(w, lineFormat, use.Test, use.Kind, d.Milliseconds())
		if use.Kind == Own {
			ownRest -= d
		} else {
			childrenRest -= d
		}
	}
	fmt.Fprintf(w, lineFormat, Rest, Own, max(0, ownRest).Milliseconds())
	fmt.Fprintf(w, lineFormat, Rest, Programs, max(0, childrenRest).Milliseconds())
}

// usage returns the CPU time of this process, or of its children that it has waited for.
func usage(who int) time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(who, &u) // fails only for an unknown who
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

var linePattern = regexp.MustCompile(`^CPU time of (\S+) for (\w+): (\d+) ms\n$`)

// ParseLine reads a line that Start's function has printed. It returns false for any other line.
func ParseLine(line string) (use Use, d time.Duration, ok bool) {
	found := linePattern.FindStringSubmatch(line)
	if found == nil {
		return Use{}, 0, false
	}
	d, err := time.ParseDuration(found[3] + "ms")
	return Use{found[1], Kind(found[2])}, d, err == nil
}
