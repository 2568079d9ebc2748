package main

import (
	"bufio"
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// played returns the results of events, written as "action package test output". The output of
// the action attr is KEY=VALUE.
func played(t *testing.T, out *strings.Builder, events ...string) *results {
	t.Helper()
	var lines strings.Builder
	for _, e := range events {
		f := strings.SplitN(e, " ", 4)
		key, value, _ := strings.Cut(f[3], "=")
		if err := json.NewEncoder(&lines).Encode(event{f[0], f[1], f[2], f[3], key, value, 0}); err != nil {
			t.Fatal(err)
		}
	}
	r := newResults(out)
	if err := r.read(bufio.NewReader(strings.NewReader(lines.String()))); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEachFailureIsNamed(t *testing.T) {
	for name, c := range map[string]struct {
		events []string
		want   string
	}{
		"a test":                  {[]string{"fail a TestSlow "}, "a TestSlow"},
		"a subtest":               {[]string{"fail a TestSlow/tcp ", "fail a TestSlow "}, "a TestSlow/tcp"},
		"a race":                  {[]string{"output a TestSlow WARNING: DATA RACE", "fail a TestSlow "}, "a TestSlow: WARNING: DATA RACE"},
		"a race beside a test":    {[]string{"fail a TestSlow ", "output a  WARNING: DATA RACE"}, "a TestSlow\na: WARNING: DATA RACE"},
		"a race in a passed test": {[]string{"output a TestB WARNING: DATA RACE\n", "pass a TestB ", "fail a TestSlow "}, "a TestSlow\na: WARNING: DATA RACE"},
		"a panic":                 {[]string{"output a TestSlow panic: nil map", "fail a TestSlow "}, "a TestSlow: panic"},
		"a timeout after a test":  {[]string{"output a TestB panic: test timed out after 1s\n", "pass a TestB "}, "a: panic"},
		"a package without tests": {[]string{"output a  goroutines left behind"}, "a\ngoroutines left behind"},
		"a missing need":          {[]string{"attr a TestB missing=root", "skip a TestB ", "fail a TestSlow "}, "a TestB: it needs root\na TestSlow"},
	} {
		r := played(t, new(strings.Builder), slices.Concat(c.events, []string{"fail a  "})...)
		if got := strings.Join(r.reasons(), "\n"); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestOutputOfTimeout: go test says of no test that it failed, and its output holds the reason.
func TestOutputOfTimeout(t *testing.T) {
	var out strings.Builder
	r := played(t, &out, "output a TestHangs panic: test timed out after 10m0s\n", "output a  FAIL\ta\t600s\n", "fail a  ")
	if !strings.HasPrefix(out.String(), "panic: test timed out") || len(r.reasons()) != 1 {
		t.Errorf("printed %q, faults %q", out.String(), r.reasons())
	}
}

func TestOutput(t *testing.T) {
	var out strings.Builder
	r := played(t, &out,
		"output a TestGood === RUN   TestGood\n", "output a TestGood of no interest\n", "pass a TestGood ", "skip a TestSkipped ",
		"output a  PASS\n", "output a  ok  \ta\t0.1s\n", "pass a  ",
		"output b TestBad/x === RUN   TestBad/x\n", "output b TestBad/x the reason\n", "fail b TestBad/x ", "fail b TestBad ",
		"output b  FAIL\tb\t0.1s\n", "fail b  ")
	if got, want := out.String(), "ok  \ta\t0.1s\nthe reason\nFAIL\tb\t0.1s\n"; got != want {
		t.Errorf("printed %q, want %q", got, want)
	}
	if f := r.failedTests(); len(f) != 1 || f[0].test != "TestBad/x" {
		t.Errorf("failed: %+v, want TestBad/x alone", f)
	}
	if got, want := r.counts(), "1 passed, 2 failed, 1 skipped"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestReasonIsFoundBetweenProgressAndLogs(t *testing.T) {
	output := strings.Repeat("a step\n", 50) + "the reason\n    pop.go:144: POP in /a: node us\n" + strings.Repeat("its log\n", 50)
	got := played(t, new(strings.Builder), "output a TestA "+output, "fail a TestA ").reasons()[0]
	if !strings.HasSuffix(got, "the reason") || strings.Count(got, "\n") > 20 {
		t.Errorf("the end of the run has %q", got)
	}
}

func TestTimeAloneLeavesOutOtherTests(t *testing.T) {
	r := played(t, new(strings.Builder), "attr a TestA alone=true", "attr a TestA ran=9s", "attr a TestB ran=1m",
		"attr b TestA alone=true", "attr b TestA ran=2s")
	if got, want := r.timeAlone(), "\n2 tests ran alone, for 11s.\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestSlowestHasTheTimeOfATestWithoutItsWait(t *testing.T) {
	r := played(t, new(strings.Builder), "attr a TestWaits ran=2s")
	r.add(event{Action: "pass", Package: "a", Test: "TestWaits", Elapsed: 60})
	r.add(event{Action: "pass", Package: "a", Test: "TestPlain/case", Elapsed: 3})
	r.add(event{Action: "pass", Package: "a", Test: "TestPlain", Elapsed: 3.14})
	if got, want := r.slowest(), "\nThe slowest tests:\n    3.1s  a TestPlain\n      2s  a TestWaits\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestSlowestComesFirst(t *testing.T) {
	r := played(t, new(strings.Builder), "attr a TestA ran=9s", "attr a TestB ran=1m2s")
	if got, want := r.slowest(), "\nThe slowest tests:\n    1m2s  a TestB\n      9s  a TestA\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestCPUTableHasEachTestAndTheSums(t *testing.T) {
	var out strings.Builder
	r := played(t, &out, "output a  CPU time of TestA for POPs: 2500 ms\n", "output a  CPU time of TestA for own: 500 ms\n",
		"output b  CPU time of TestA for commands: 1000 ms\n", "output b  FAIL\tb\n", "fail b  ")
	const want = `
Seconds of CPU time, without containers:
      all      own     POPs commands programs
      1.0      0.0      0.0      1.0      0.0  b TestA
      3.0      0.5      2.5      0.0      0.0  a TestA
      4.0      0.5      2.5      1.0      0.0  all tests
`
	if got := r.cpu.String(); got != want || out.String() != "FAIL\tb\n" {
		t.Errorf("the table is %s, want %s; the output is %q", got, want, &out)
	}
}

func TestLeftOutTestsAreCountedAndDoNotFail(t *testing.T) {
	r := played(t, new(strings.Builder), "attr a TestA left-out=true", "skip a TestA ", "attr b TestB/x left-out=true", "skip b TestB/x ", "skip b TestC ")
	if got, want := r.leftOutLine(), "\nTests that are left out: 2\n"; got != want || len(r.reasons()) > 0 {
		t.Errorf("%q, want %q; failures: %q", got, want, r.reasons())
	}
}
