package needs

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// ownBudget keeps the test's tickets apart from those of other test programs.
func ownBudget(t *testing.T) (dir string) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", "")
	dir, err := Dir()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestTicketCountsThePOPsOfSubtests(t *testing.T) {
	dir := ownBudget(t)
	t.Run("parent", func(t *testing.T) {
		if err := waitForTurn(t, nil); err != nil {
			t.Fatal(err)
		}
		for range budget {
			CountPOP(t)
		}
		t.Run("starts although the budget is used up", func(t *testing.T) {
			if err := waitForTurn(t, nil); err != nil {
				t.Fatal(err)
			}
			CountPOP(t)
			if got := runningTests(dir).pops; got != budget+1 {
				t.Errorf("%d POPs, want %d", got, budget+1)
			}
		})
		if ticket, err := (&waiter{weight: wholeMachine, idle: 1, emptySamples: maxSamples}).try(); ticket != nil || err != nil {
			t.Errorf("a test gets the whole machine beside another: %v", err)
		}
	})
	if got := runningTests(dir).pops; got != 0 {
		t.Errorf("%d POPs after the test's end", got)
	}
}

func TestNoTestStartsWhileTheBudgetIsUsedUp(t *testing.T) {
	ownBudget(t)
	var running atomic.Int32
	overlaps := make(chan bool)
	for range 3 {
		go func() {
			ticket, err := takeTicket(budget)
			if err != nil {
				t.Error(err)
			}
			running.Add(1)
			idleShare() // two samples, in which another test could start
			idleShare()
			overlap := running.Add(-1) > 0
			ticket.Close()
			overlaps <- overlap
		}()
	}
	for range 3 {
		if <-overlaps {
			t.Error("two tests had the whole budget at the same time")
		}
	}
}

func TestQuietTestRunsOnlyBesideItsKind(t *testing.T) {
	for _, c := range []struct {
		name    string
		weight  int
		idle    float64
		running []int // the weights of the running tests
		want    bool
	}{
		{"beside a quiet test", quietMachine, 1, []int{quietMachine}, true},
		{"on busy CPUs", quietMachine, 0.5, []int{quietMachine}, false},
		{"beside an ordinary test", quietMachine, 1, []int{0}, false},
		{"beside too many quiet tests", quietMachine, 1, slices.Repeat([]int{quietMachine}, maxQuietTests), false},
		{"an ordinary test waits for it", 0, 1, []int{quietMachine}, false},
		{"a test that runs alone waits for it", wholeMachine, 1, []int{quietMachine}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			ownBudget(t)
			for _, weight := range c.running {
				ticket, err := (&waiter{weight: weight, emptySamples: maxSamples}).try()
				if ticket == nil {
					t.Fatalf("a running test got no ticket: %v", err)
				}
				defer ticket.Close()
			}
			ticket, err := (&waiter{weight: c.weight, idle: c.idle, emptySamples: 3}).try()
			if starts := ticket != nil; starts != c.want || err != nil {
				t.Errorf("starts: %v, want %v; error: %v", starts, c.want, err)
			}
		})
	}
}

// recorder keeps what Check reports.
type recorder struct {
	testing.TB
	skipped, missing string
}

func (r *recorder) Skipf(format string, args ...any) { r.skipped = fmt.Sprintf(format, args...) }
func (r *recorder) Attr(_, value string)             { r.missing = value }

func TestSkipNamesTheNeed(t *testing.T) {
	for _, c := range []struct {
		mode             string
		need             Need
		skipped, missing string
	}{
		{"", Exclusive("a port"), "", ""},
		{"", Time, "the test needs time; EDGEPROXY_TEST=local runs it", ""},
		{"all", Time, "", ""},
		{"all", Debian("no-such-package"), "the test needs Debian's no-such-package", "Debian's no-such-package"},
	} {
		t.Setenv("EDGEPROXY_TEST", c.mode)
		r := &recorder{TB: t}
		if Check(r, c.need); r.skipped != c.skipped || r.missing != c.missing {
			t.Errorf("skipped with %q, missing %q; want %q and %q", r.skipped, r.missing, c.skipped, c.missing)
		}
	}
}

func TestLandingLeavesOutTestsThatDoNotDeclareIt(t *testing.T) {
	isLeftOut := func(t *testing.T, needs ...Need) bool {
		r := &recorder{TB: t}
		chooseForLanding(r, needs)
		return r.skipped != ""
	}
	for name, c := range map[string]struct {
		mode                    string
		needs                   []Need
		isLeftOut, isSubLeftOut bool
	}{
		"with Landing":          {"landing", []Need{Landing, Time}, false, false},
		"without it":            {"landing", []Need{Time}, true, true},
		"a variant":             {"landing", []Need{Variant}, false, true},
		"without it, under all": {"all", []Need{Time}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("EDGEPROXY_TEST", c.mode)
			if got := isLeftOut(t, c.needs...); got != c.isLeftOut {
				t.Errorf("left out: %t, want %t", got, c.isLeftOut)
			}
			t.Run("subtest", func(t *testing.T) {
				if got := isLeftOut(t); got != c.isSubLeftOut {
					t.Errorf("left out: %t, want %t", got, c.isSubLeftOut)
				}
			})
		})
	}
}

func TestOnlyVariantsAreTimed(t *testing.T) {
	for mode, want := range map[string]bool{"all": false, "variants": true} {
		t.Run(mode, func(t *testing.T) {
			t.Setenv("EDGEPROXY_TEST", mode)
			(&turn{weight: stopwatch().weight}).begin(t)
			if IsTimed(t) != want {
				t.Errorf("IsTimed is not %v", want)
			}
		})
	}
}

func TestUnknownLevelIsAnError(t *testing.T) {
	t.Setenv("EDGEPROXY_TEST", "locl")
	out, err := exec.Command(os.Args[0], "-test.run=^$").CombinedOutput()
	if err == nil || !strings.Contains(string(out), `"locl" is unknown: use local, landing, all or variants`) {
		t.Errorf("%v: %s", err, out)
	}
}
