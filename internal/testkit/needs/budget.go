package needs

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Each running test has a ticket: a locked file in the user's cache directory, whose size is the
// test's number of POPs. A test starts if the tickets add up to less than the budget and the CPUs
// have time to spare. After that it never waits, so tests cannot block each other. The kernel
// unlocks the tickets of a killed program.
var (
	budget = 36 * runtime.GOMAXPROCS(0) // POPs in tests mostly wait
	// minimum is the number of POPs that may run however busy the machine is.
	minimum = 2 * runtime.GOMAXPROCS(0)
)

const (
	wholeMachine  = 1 << 20 // a weight above any budget
	quietMachine  = 1 << 16 // the weight of a test that needs Quiet; it too keeps all ordinary tests waiting
	maxQuietTests = 4       // at the same time
	// sampleTime is also the pause between two starts, in which the earlier test creates its POPs.
	sampleTime = 250 * time.Millisecond
	spareShare = 0.15 // idle share of the CPUs that lets another test start
	quietShare = 0.7  // idle share that a test waits for if it needs Machine or Quiet
	maxSamples = 480  // ends that wait, because other programs may never stop
)

// Dir returns the directory that the user's test programs share. It is safe to delete between runs.
func Dir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "edgeproxy-tests")
	return dir, os.MkdirAll(dir, 0o700)
}

// Lock waits until no other test of the user holds the lock with this name. Closing the file releases it.
func Lock(name string) (*os.File, error) {
	dir, err := Dir()
	if err != nil {
		return nil, err
	}
	f, err := os.Create(filepath.Join(dir, name+".lock"))
	if err != nil {
		return nil, err
	}
	return locked(f)
}

// locked waits for the lock of f. It closes f if it fails.
func locked(f *os.File) (*os.File, error) {
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		f.Close()
		return nil, fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return f, nil
}

// takeTicket waits until a test of this weight may start. Closing the ticket gives its share back.
// Ordinary tests wait in a queue, and those that need Quiet in another. The others run one at a time anyway,
// and would make the run longer there.
func takeTicket(weight int) (*os.File, error) {
	if weight == 0 || weight == quietMachine {
		queue, err := Lock(fmt.Sprint("queue-", weight))
		if err != nil {
			return nil, err
		}
		defer queue.Close()
	}
	w := waiter{weight: weight}
	for {
		if ticket, err := w.try(); ticket != nil || err != nil {
			return ticket, err
		}
		w.idle = idleShare()
	}
}

// running describes the tests that have a ticket.
type running struct {
	pops         int // the sum of all tickets
	tests, quiet int // all tests, and those among them that need Quiet
}

// waiter is a test that waits for a ticket.
type waiter struct {
	weight       int
	idle         float64 // share of the CPUs in the last sample
	emptySamples int     // in a row, in which no test ran that this one cannot run beside
}

// mayStart reports whether the test fits beside the running ones.
func (w *waiter) mayStart(r running) bool {
	switch w.weight {
	case 0:
		return r.pops < minimum || r.pops < budget && w.idle >= spareShare
	case quietMachine:
		return w.hasSettled(r.tests == r.quiet && r.quiet < maxQuietTests)
	case wholeMachine:
		return w.hasSettled(r.tests == 0)
	}
	return r.pops < budget
}

// hasSettled counts a sample. It reports whether the machine has been free for some samples, and its CPUs are idle.
func (w *waiter) hasSettled(isFree bool) bool {
	if !isFree {
		w.emptySamples = 0
		return false
	}
	w.emptySamples++
	return w.emptySamples > 2 && w.idle >= quietShare || w.emptySamples > maxSamples
}

// try returns a ticket, or nil if the test must wait.
func (w *waiter) try() (*os.File, error) {
	lock, err := Lock("tickets")
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	dir := filepath.Dir(lock.Name())
	if !w.mayStart(runningTests(dir)) {
		return nil, nil
	}
	ticket, err := os.CreateTemp(dir, "*.ticket")
	if err != nil {
		return nil, err
	}
	if err := ticket.Truncate(int64(max(1, w.weight))); err != nil {
		ticket.Close()
		return nil, err
	}
	return locked(ticket)
}

// runningTests adds up the tickets, and removes those of tests that have ended. The caller holds the lock "tickets".
func runningTests(dir string) (r running) {
	names, _ := filepath.Glob(filepath.Join(dir, "*.ticket"))
	for _, name := range names {
		ticket, err := os.Open(name)
		if err != nil {
			continue
		}
		if syscall.Flock(int(ticket.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil {
			_ = os.Remove(name)
		} else if info, err := ticket.Stat(); err == nil {
			r.pops += int(info.Size())
			r.tests++
			if info.Size() == quietMachine {
				r.quiet++
			}
		}
		ticket.Close()
	}
	return r
}

// idleShare waits for sampleTime, and returns the share of it in which the CPUs were idle. It
// returns 1 if the system does not tell.
func idleShare() float64 {
	idleBefore, allBefore := cpuTicks()
	time.Sleep(sampleTime)
	idle, all := cpuTicks()
	if all == allBefore {
		return 1
	}
	return (idle - idleBefore) / (all - allBefore)
}

// cpuTicks returns the times of all CPUs since the machine started. Work of low priority counts as
// idle, because it yields to the tests.
func cpuTicks() (idle, all float64) {
	const niceColumn, idleColumn, iowaitColumn = 2, 4, 5
	stat, _ := os.ReadFile("/proc/stat")
	line, _, _ := strings.Cut(string(stat), "\n")
	for column, field := range strings.Fields(line) {
		ticks, _ := strconv.ParseFloat(field, 64)
		all += ticks
		if column == niceColumn || column == idleColumn || column == iowaitColumn {
			idle += ticks
		}
	}
	return idle, all
}
